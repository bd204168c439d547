#!/usr/bin/env python3
"""Lets the program make deliberate mistakes, one at a time, and shows that a test notices each.

The mistakes are in the code, behind tiebeam_world::mutation, and only debug builds make them. Each test must pass without the
mistake and fail with it. Prints a table; the exit status is 1 if a test doesn't notice.
"""

import functools
import glob
import json
import os
import re
import subprocess
import sys
import time

# The mistake, what it does, the crate and the test that is to notice it.
MUTATIONS = [
    ("acknowledge-before-sync", "the log acknowledges what isn't on the disk", "tiebeam-storage", "power_loss_at_every_operation_keeps_what_was_acknowledged"),
    ("blob-without-sync", "the log acknowledges an entry whose blob isn't on the disk", "tiebeam-storage", "power_loss_at_every_operation_keeps_what_was_acknowledged"),
    ("ignore-checksum", "damaged records are read", "tiebeam-storage", "flipped_bit_in_a_closed_log_is_found_and_named"),
    ("replace-newer-snapshot", "an older snapshot replaces a newer one", "tiebeam-storage", "outdated_draft_is_not_committed"),
    ("vote-without-memory", "a replica votes after it has lost its disk", "tiebeam-log", "replica_that_lost_its_disk_does_not_vote"),
    ("trust-copied-directory", "a copy of a core's directory votes beside the original", "tiebeam-log", "copy_takes_no_part_until_both_other_voters_admit_it"),
    ("read-without-majority", "a leader answers reads without asking a majority", "tiebeam-log", "leader_that_is_cut_off_answers_no_reads"),
    ("forget-sequence", "a partition forgets what a producer has sent", "tiebeam-topics", "records_are_kept_once_and_in_order_though_answers_are_lost"),
    ("drop-open-batch", "a producer drops one of several batches in flight", "tiebeam-topics", "batches_that_have_overtaken_another_are_repeated_in_order"),
    ("reorder-open-batches", "a producer repeats its batches in the wrong order", "tiebeam-topics", "batches_that_have_overtaken_another_are_repeated_in_order"),
    ("segment-without-sync", "the log is purged before its records are on the disk in segments", "tiebeam-topics", "power_loss_at_every_moment_of_a_migration_keeps_the_records"),
    ("snapshot-without-segments", "a replica continues from a snapshot without its records", "tiebeam-topics", "lagging_replica_copies_the_segments_at_its_rate_before_it_continues"),
    ("commit-without-state", "a consumer's offset is committed without its state", "tiebeam-topics", "each_record_counts_once_though_two_consumers_run"),
    ("forget-done-records", "records that are done behind a waiting one come again after an orderly stop", "tiebeam-cli", "records_behind_a_waiting_one_are_not_handled_again_after_a_stop"),
    ("ignore-open-transactions", "read_committed gets records of open transactions", "tiebeam-cli", "transactions_have_no_anomaly_while_a_broker_is_killed"),
    ("tear-transaction", "one partition of a committed transaction is aborted", "tiebeam-cli", "transactions_have_no_anomaly_while_a_broker_is_killed"),
    ("commit-aborted-offsets", "the offsets of an aborted transaction are committed", "tiebeam-cli", "transactions_have_no_anomaly_while_a_broker_is_killed"),
    ("end-leases-early", "keys go before their lease has ended", "tiebeam-kv", "keys_stay_as_long_as_their_lease_is_kept"),
    ("skip-change", "a watch misses a change", "tiebeam-kv", "watch_misses_nothing_while_leaders_change"),
    ("grant-twice", "a singleton's lease is granted to two nodes", "tiebeam-cluster", "resource_has_one_holder_at_a_time_and_its_fences_grow"),
    ("lose-monitor", "an actor's end isn't reported to those who monitor it", "tiebeam-actor", "several_monitors_of_a_pair_fire_each_once"),
    ("start-twice", "a workflow is started again under the same id", "tiebeam-workflow", "outcome_is_exact_although_leaders_die"),
    ("drop-open-proposal", "one of several entries of workflows in flight is dropped", "tiebeam-workflow", "each_of_several_entries_in_flight_is_stored_once"),
    ("leave-children-cancelled", "a retried parent doesn't revive the children that it had cancelled", "tiebeam-workflow", "retry_revives_all_descendants_that_the_parent_has_cancelled"),
    ("keep-tasks-taken", "a restored workflow waits for a worker of the old cluster", "tiebeam-workflow", "restore_offers_the_tasks_again_that_workers_and_services_held"),
    ("sleep-on-report", "a workflow falls asleep with a worker's report unread", "tiebeam-sim", "whole_nodes_keep_their_records_and_end_their_workflows"),
    ("ignore-epoch", "a recovered partition gives a producer's id out again", "tiebeam-sim", "chain_keeps_what_an_edge_publishes_after_a_recovery"),
    ("skip-silently", "retention overtakes a reader, and nobody is told", "tiebeam-sim", "chain_reports_the_items_that_are_deleted_unread"),
    ("key-from-position", "a copied or restored record gets another idempotency key", "tiebeam-cli", "item_keeps_its_key_through_routes_a_task_and_a_restore"),
    ("forget-signals", "a retried workflow has lost its signals", "tiebeam-sim", "chain_keeps_the_signals_of_workflows_that_are_retried"),
    ("key-from-position", "an item gets a second key after a restore", "tiebeam-sim", "chain_keeps_the_keys_of_items_that_a_restore_repeats"),
    ("forget-done-records", "a pause repeats the records behind a waiting one", "tiebeam-sim", "chain_repeats_nothing_that_was_confirmed_behind_a_waiting_record"),
    ("leave-children-cancelled", "a retried parent fails on its cancelled children", "tiebeam-sim", "chain_ends_the_families_whose_children_have_failed"),
    ("keep-tasks-taken", "a restore strands the tasks that workers held", "tiebeam-sim", "chain_ends_the_tasks_that_workers_held_during_a_backup"),
    ("trust-own-disk", "a restored replica votes without asking its peers", "tiebeam-sim", "restored_snapshot_does_not_outvote_the_core_with_the_data"),
    ("found-despite-history", "empty cores found a cluster while an edge knows theirs", "tiebeam-sim", "cores_without_their_volumes_found_no_cluster_beside_a_running_edge"),
    ("trust-copied-directory", "the copy of a core votes before it is admitted", "tiebeam-sim", "copy_of_a_core_forms_no_second_majority_in_a_split"),
    ("reply-before-commit", "a durable actor answers before its commit", "tiebeam", "call_is_not_answered_without_a_majority_to_commit_it"),
    ("forget-reply", "a repeated call of a durable actor runs again", "tiebeam", "repeated_request_gets_the_first_answer_also_after_a_restart"),
    ("deliver-twice", "a repeated message between durable actors arrives again", "tiebeam", "transfers_happen_once_while_a_core_and_an_edge_are_killed"),
    ("publish-twice", "a new leader publishes a durable actor's records again", "tiebeam", "record_that_another_leader_has_published_is_not_published_again"),
    ("drop-unhandled-events", "a crashed worker of a pipeline loses its events", "tiebeam-pipeline", "crashed_worker_loses_and_repeats_nothing"),
    ("exceed-demand", "a worker of a pipeline asks for more than it may", "tiebeam-pipeline", "any_graph_matches_a_plain_computation"),
]

# How long a test may take without a mistake.
PASSING_TIMEOUT_S = 900

# A mistake may also make a test wait for ever. A test counts as waiting after three times its usual time, and at least this long.
WAITING_MIN_S = 90


def test_binaries() -> dict[str, str]:
    """Builds the tests as `make test-slow` does, so that nothing is compiled twice. Returns each crate's program of integration tests."""
    command = ["make", "-s", "--no-print-directory", "build-tests", "ARGS=--message-format=json-render-diagnostics"]
    built = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if built.returncode != 0:
        sys.exit("the tests can't be built")
    programs = [message for message in map(json.loads, built.stdout.splitlines()) if message.get("executable") and message["target"]["name"] == "it"]
    return {os.path.basename(os.path.dirname(program["manifest_path"])): program["executable"] for program in programs}


def run(binary, crate, test, mutation, timeout_s):
    """Returns whether the test passed, and the first line of its failure."""
    environment = dict(os.environ, RUST_BACKTRACE="0")
    environment.pop("TIEBEAM_MUTATION", None)
    if mutation:
        environment["TIEBEAM_MUTATION"] = mutation
    try:
        ended = subprocess.run(
            [binary, test], cwd=glob.glob(f"crates/**/{crate}/", recursive=True)[0], env=environment, capture_output=True, text=True, errors="replace", timeout=timeout_s, check=False
        )
    except subprocess.TimeoutExpired:
        return False, "waits for ever"
    if " 0 passed" in ended.stdout and " 0 failed" in ended.stdout:
        sys.exit(f"{crate} has no test {test}")
    reason = re.search(r"panicked at [^\n]*\n([^\n]+)", ended.stdout + ended.stderr)
    return ended.returncode == 0, reason.group(1).strip() if reason else ""


@functools.cache
def usual_seconds(binary: str, crate: str, test: str) -> float:
    """Returns how long a test takes without a mistake, and exits if it fails then."""
    began = time.monotonic()
    passes, reason = run(binary, crate, test, None, PASSING_TIMEOUT_S)
    if not passes:
        sys.exit(f"test {test} of {crate} fails without a mistake: {reason}")
    return time.monotonic() - began


def main():
    os.chdir(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../.."))
    selected = [entry for entry in MUTATIONS if not sys.argv[1:] or entry[0] in sys.argv[1:]]
    binaries = test_binaries()
    missed = 0
    print(f"{'mistake':26} {'what it does':56} {'noticed':>9}  by")
    for mutation, what, crate, test in selected:
        binary = binaries[crate]
        timeout_s = max(WAITING_MIN_S, 3 * usual_seconds(binary, crate, test))
        began = time.monotonic()
        passes, reason = run(binary, crate, test, mutation, timeout_s)
        missed += passes
        noticed = "NO" if passes else f"{time.monotonic() - began:.1f} s"
        print(f"{mutation:26} {what:56} {noticed:>9}  {crate}: {test}: {reason[:90]}", flush=True)
    print(f"{len(selected) - missed} of {len(selected)} mistakes were noticed")
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
