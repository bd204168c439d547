"""One process of the DBOS application, with its share of the callers as threads.

    dbos_worker.py DATABASE_URL INDEX PROCESSES

It prints a line when it is ready. Then it answers each line with a load by a line with the timings, both in JSON.
"""

import json
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS, SetWorkflowID, SQLAlchemyDatasource
from load import CALLERS_MAX, STEPS, Caller, Load, Timing, check
from sqlalchemy import text

DATABASE_URL = sys.argv[1]
INDEX = int(sys.argv[2])
PROCESSES = int(sys.argv[3])
CALLERS = [Caller(number) for number in range(INDEX, CALLERS_MAX, PROCESSES)]
UPDATE = text("UPDATE counters SET total = total + :amount WHERE id = :id RETURNING total")

# No caller waits for a connection, and DBOS has some more for its own threads.
POOL_SIZE = len(CALLERS) + 4

DBOS(
    config={
        "name": "counters",
        "system_database_url": DATABASE_URL,
        "sys_db_pool_size": POOL_SIZE,
        "executor_id": f"worker-{INDEX}",
        "log_level": "WARNING",
    }
)
datasource = SQLAlchemyDatasource.create(DATABASE_URL, engine_kwargs={"pool_size": POOL_SIZE})


def increment(number: int) -> int:
    return number + 1


def steps5(number: int) -> int:
    for _ in range(STEPS):
        number = increment_step(number)
    return number


def update(counter: int, amount: int) -> int:
    return int(datasource.sql_session().execute(UPDATE, {"id": counter, "amount": amount}).scalar_one())


def add(counter: int, amount: int) -> int:
    return int(update_transaction(counter, amount))


# These aren't written as decorators, since mypy runs without DBOS and would lose the types of the functions.
increment_step = DBOS.step()(increment)
steps5_workflow = DBOS.workflow()(steps5)
# The default, SERIALIZABLE, is slower, and an update of one row doesn't need it.
update_transaction = datasource.transaction(isolation_level="READ COMMITTED")(update)
add_workflow = DBOS.workflow()(add)


def repeat(caller: Caller, load: Load) -> list[Timing]:
    timings = []
    while not load.is_over():
        began = time.monotonic()
        with SetWorkflowID(str(uuid.uuid4())):
            if load.operation == "steps5":
                check(steps5_workflow(caller.number), caller.number + STEPS)
            else:
                counter, total = caller.next_call()
                check(add_workflow(counter, 1), total)
        timings.append(Timing(began, time.monotonic()))
    return timings


def main() -> None:
    DBOS.launch()
    print("ready", flush=True)

    with ThreadPoolExecutor(len(CALLERS)) as pool:
        for line in sys.stdin:
            load = Load(*json.loads(line))
            futures = [pool.submit(repeat, caller, load) for caller in CALLERS if caller.number < load.callers]
            print(json.dumps([timing for future in futures for timing in future.result()]), flush=True)


if __name__ == "__main__":
    main()
