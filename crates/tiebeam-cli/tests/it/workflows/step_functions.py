"""Uses a node as AWS Step Functions, with the SDK and the command line of AWS: step_functions.py URL"""

import json
import os
import subprocess
import sys
import threading
import time

import boto3
from botocore.config import Config

URL = sys.argv[1]
ENVIRONMENT = {
    **os.environ,
    "AWS_ACCESS_KEY_ID": "none",
    "AWS_SECRET_ACCESS_KEY": "none",
    "AWS_DEFAULT_REGION": "local",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "NO_PROXY": "*",
}
os.environ.update(ENVIRONMENT)
sfn = boto3.client("stepfunctions", endpoint_url=URL, config=Config(retries={"max_attempts": 3}))
ROLE = "arn:aws:iam::000000000000:role/any"


def create(name, **states):
    definition = json.dumps({"StartAt": next(iter(states)), "States": states})
    return sfn.create_state_machine(name=name, definition=definition, roleArn=ROLE)["stateMachineArn"]


def start(machine, name, given):
    return sfn.start_execution(stateMachineArn=machine, name=name, input=json.dumps(given))["executionArn"]


def ended(execution):
    while True:
        described = sfn.describe_execution(executionArn=execution)
        if described["status"] != "RUNNING":
            return described
        time.sleep(0.05)


def events(execution):
    pages = sfn.get_paginator("get_execution_history").paginate(executionArn=execution, PaginationConfig={"PageSize": 2})
    return [event["type"] for page in pages for event in page["events"]]


def refused(code, call, /, **parameters):
    try:
        call(**parameters)
    except sfn.exceptions.ClientError as error:
        assert error.response["Error"]["Code"] == code, error
    else:
        raise AssertionError(f"not refused with {code}")


def machines_and_executions():
    machine = create("greet", Greet={"Type": "Pass", "Result": {"text": "Hello"}, "End": True})
    assert create("greet", Greet={"Type": "Pass", "Result": {"text": "Hello"}, "End": True}) == machine
    refused("InvalidDefinition", sfn.create_state_machine, name="bad", definition="{}", roleArn=ROLE)
    refused("StateMachineDoesNotExist", sfn.describe_state_machine, stateMachineArn=machine + "s")
    assert json.loads(sfn.describe_state_machine(stateMachineArn=machine)["definition"])["StartAt"] == "Greet"
    arns = [start(machine, f"e{number}", {}) for number in range(5)]
    assert [ended(arn)["output"] for arn in arns] == ['{"text":"Hello"}'] * 5
    pages = sfn.get_paginator("list_executions").paginate(stateMachineArn=machine, PaginationConfig={"PageSize": 2})
    listed = [execution["executionArn"] for page in pages for execution in page["executions"]]
    assert sorted(listed) == sorted(arns), listed
    assert events(arns[0]) == ["ExecutionStarted", "PassStateEntered", "PassStateExited", "ExecutionSucceeded"]

    waiting = start(create("wait", Wait={"Type": "Wait", "Seconds": 3600, "End": True}), "w", {})
    cause = "nobody waits: really".ljust(32_768, "ü")
    sfn.stop_execution(executionArn=waiting, error="Late", cause=cause)
    stopped = ended(waiting)
    assert (stopped["status"], stopped["error"], stopped["cause"]) == ("ABORTED", "Late", cause)
    aborted = sfn.get_execution_history(executionArn=waiting)["events"][-1]
    assert aborted["executionAbortedEventDetails"] == {"error": "Late", "cause": cause}
    def listed_as(status):
        pages = sfn.get_paginator("list_executions").paginate(
            stateMachineArn=machines["wait"], statusFilter=status, PaginationConfig={"PageSize": 1}
        )
        return [execution["name"] for page in pages for execution in page["executions"]]

    machines = {found["name"]: found["stateMachineArn"] for found in sfn.list_state_machines()["stateMachines"]}
    running = [start(machines["wait"], f"w{number}", {}) for number in range(3)]
    assert (listed_as("ABORTED"), sorted(listed_as("RUNNING"))) == (["w"], ["w0", "w1", "w2"])
    refused("ValidationException", sfn.list_executions, stateMachineArn=machines["wait"], statusFilter="GONE")
    for execution in running:
        sfn.stop_execution(executionArn=execution)

    pages = sfn.get_paginator("list_state_machines").paginate(PaginationConfig={"PageSize": 1})
    assert [machine["name"] for page in pages for machine in page["stateMachines"]] == ["greet", "wait"]


def changed_and_deleted_machines():
    machine = create("brief", Say={"Type": "Pass", "Result": 1, "End": True})
    first = start(machine, "first", {})
    assert ended(first)["output"] == "1"
    changed = json.dumps({"StartAt": "Say", "States": {"Say": {"Type": "Wait", "Seconds": 2, "End": True}}})
    assert sfn.update_state_machine(stateMachineArn=machine, definition=changed)["updateDate"]
    refused("MissingRequiredParameter", sfn.update_state_machine, stateMachineArn=machine)
    refused("InvalidDefinition", sfn.update_state_machine, stateMachineArn=machine, definition="{}")
    second = start(machine, "second", {"given": 2})
    sfn.delete_state_machine(stateMachineArn=machine)
    refused("StateMachineDoesNotExist", sfn.start_execution, stateMachineArn=machine)
    refused("StateMachineDoesNotExist", sfn.describe_state_machine, stateMachineArn=machine)
    # Running executions continue, and finished ones can still be read.
    assert ended(second)["output"] == '{"given":2}'
    assert events(first)[-1] == "ExecutionSucceeded"
    sfn.delete_state_machine(stateMachineArn=machine)


def activities():
    activity = sfn.create_activity(name="pack")["activityArn"]
    assert sfn.create_activity(name="pack")["activityArn"] == activity
    assert [found["name"] for found in sfn.list_activities()["activities"]] == ["pack"]
    refused("ActivityDoesNotExist", sfn.get_activity_task, activityArn=activity + "s")
    task = {"Type": "Task", "Resource": activity, "TimeoutSeconds": 600, "HeartbeatSeconds": 2, "End": True}
    machine = create("order", Pack=task)

    # A worker that asks before there is a task gets it once it is there.
    claimed = {}
    worker = threading.Thread(target=lambda: claimed.update(sfn.get_activity_task(activityArn=activity, workerName="Ada")))
    worker.start()
    execution = start(machine, "o1", {"box": 7})
    worker.join()
    assert json.loads(claimed["input"]) == {"box": 7}, claimed
    for _ in range(6):
        sfn.send_task_heartbeat(taskToken=claimed["taskToken"])
        time.sleep(0.5)
    refused("InvalidOutput", sfn.send_task_success, taskToken=claimed["taskToken"], output="{")
    sfn.send_task_success(taskToken=claimed["taskToken"], output='{"packed":true}')
    assert ended(execution)["output"] == '{"packed":true}'
    refused("TaskTimedOut", sfn.send_task_success, taskToken=claimed["taskToken"], output="1")
    refused("InvalidToken", sfn.send_task_heartbeat, taskToken="made up")
    seen = events(execution)
    assert seen[2:5] == ["ActivityScheduled", "ActivityStarted", "ActivitySucceeded"], seen

    failed = start(machine, "o2", {})
    token = sfn.get_activity_task(activityArn=activity)["taskToken"]
    sfn.send_task_failure(taskToken=token, error="Torn", cause="the box is torn")
    described = ended(failed)
    assert (described["status"], described["error"], described["cause"]) == ("FAILED", "Torn", "the box is torn")

    silent = start(machine, "o3", {})
    token = sfn.get_activity_task(activityArn=activity)["taskToken"]
    assert ended(silent)["error"] == "States.Timeout"
    refused("TaskTimedOut", sfn.send_task_heartbeat, taskToken=token)


def command_line():
    aws = [sys.executable, "-m", "awscli", "--endpoint-url", URL, "--output", "json", "stepfunctions"]

    def run_aws(*arguments):
        return json.loads(subprocess.run([*aws, *arguments], env=ENVIRONMENT, check=True, capture_output=True).stdout)

    names = [machine["name"] for machine in run_aws("list-state-machines")["stateMachines"]]
    assert names == ["greet", "order", "wait"], names
    arn = run_aws("list-state-machines", "--max-items", "1")["stateMachines"][0]["stateMachineArn"]
    started = run_aws("start-execution", "--state-machine-arn", arn, "--name", "typed", "--input", "{}")
    ended(started["executionArn"])
    assert run_aws("describe-execution", "--execution-arn", started["executionArn"])["status"] == "SUCCEEDED"
    assert len(run_aws("get-execution-history", "--execution-arn", started["executionArn"])["events"]) == 4


machines_and_executions()
changed_and_deleted_machines()
activities()
command_line()
print("all done")
