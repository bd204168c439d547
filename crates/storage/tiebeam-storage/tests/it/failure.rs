use std::sync::mpsc;

use bytes::Bytes;
use tiebeam_storage::fault::{MemDisk, Operation};
use tiebeam_storage::{OpenError, ReadError, StateSlot, WriteError};

use crate::support::{GROUP, append, entry, open, payloads, try_open, wait};

/// Appends "lost" while the operation after `skip` others fails. Returns the disk, on which the log is still open.
fn append_with_failure(skip: usize, expected: Operation) -> MemDisk {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    append(&log, &["kept"]).expect("the disk works");
    disk.fail_at(disk.operations().len() + skip);
    let error = append(&log, &["lost"]).expect_err("the disk failed");
    assert!(error.is_final(), "{error}");
    assert_eq!(disk.operations().last(), Some(&expected));

    // Nothing is retried, and no later write of any group reaches the disk.
    let operations = disk.operations().len();
    assert!(append(&log, &["later"]).is_err());
    assert!(append(&wal.group(tiebeam_wire::GroupId(8)), &["other group"]).is_err());
    assert!(wait(|done| log.put_state(StateSlot::Vote, Bytes::new(), done)).is_err());
    assert!(log.put_state(StateSlot::Committed, Bytes::new(), |_| panic!("a refused write is not answered")).is_err());
    assert!(matches!(log.read(1..9, 9), Err(ReadError::Stopped(_))));
    drop(wal);
    assert_eq!(disk.operations().len(), operations);
    disk
}

/// Fails if the log retries a failed sync, which would succeed without writing ("fsyncgate"), or acknowledges the
/// write.
#[test]
fn failed_sync_is_final_and_never_acknowledged() {
    let disk = append_with_failure(1, Operation::SyncData);
    assert_eq!(payloads(&open(&disk.crash(1)).group(GROUP)), ["kept"]);
}

/// Fails if recovery relies on bytes that a failed sync left only in the page cache.
#[test]
fn data_of_a_failed_sync_is_written_again_after_a_restart() {
    let disk = append_with_failure(1, Operation::SyncData).kill();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    append(&log, &["after"]).expect("the disk works again");
    for seed in 0..16 {
        assert_eq!(payloads(&open(&disk.crash(seed)).group(GROUP)), ["kept", "lost", "after"]);
    }
}

#[test]
fn failed_write_is_final_and_never_acknowledged() {
    let disk = append_with_failure(0, Operation::Write);
    assert_eq!(payloads(&open(&disk.crash(1)).group(GROUP)), ["kept"]);
}

#[test]
fn queued_writes_get_the_error_of_a_failed_one() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    disk.fail_at(disk.operations().len() + 1);
    let (sender, answers) = mpsc::channel();
    let mut accepted = 0;
    for index in 1..=20 {
        let sender = sender.clone();
        let sent = log.append(vec![entry(index, "x")], move |answer| sender.send(answer).expect("the test waits"));
        accepted += usize::from(sent.is_ok());
    }
    drop((wal, sender));
    let answers: Vec<_> = answers.iter().collect();
    assert_eq!(answers.len(), accepted, "every accepted write is answered, once");
    assert!(answers.iter().all(Result::is_err));
}

/// Fails if a full disk stops the log for good, or if a half-written batch stays in the file.
#[test]
fn writes_wait_for_disk_space_and_continue() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    append(&wal.group(GROUP), &["kept"]).expect("there is room");
    disk.limit_bytes(250);
    let (sender, answers) = mpsc::channel();
    let written = wal.group(GROUP).append(vec![entry(2, vec![7; 600])], move |answer| sender.send(answer).unwrap());
    written.expect("it waits");
    while !wal.is_blocked() {
        std::thread::yield_now();
    }
    assert!(answers.try_recv().is_err(), "a write was acknowledged before it was on the disk");
    disk.limit_bytes(10_000);
    answers.recv().expect("answered").expect("there is room");
    assert!(!wal.is_blocked());
    drop(wal);
    assert_eq!(open(&disk.crash(3)).group(GROUP).last_index(), 2);
}

/// Fails if a process without file handles can't write. If it can't create a segment, it must continue the current one.
#[test]
fn writes_continue_while_no_file_can_be_opened() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    disk.lack_handles(true);
    for _ in 0..9 {
        append(&log, &["more than a segment holds, for some of these are put together with others of their kind"])
            .unwrap();
    }
    assert_eq!(disk.paths().iter().filter(|path| path.extension().is_some()).count(), 1);
    disk.lack_handles(false);
    append(&log, &["after"]).unwrap();
    assert_eq!(disk.paths().iter().filter(|path| path.extension().is_some()).count(), 2);
    drop((log, wal));
    assert_eq!(payloads(&open(&disk.crash(1)).group(GROUP)).len(), 10);
}

/// Fails if an operator can't distinguish a full disk from other reasons why writes wait.
#[test]
fn log_reports_why_writes_wait() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    assert!(wal.blocked().is_none());

    disk.limit_bytes(250);
    let (sender, answers) = mpsc::channel();
    wal.group(GROUP).append(vec![entry(1, vec![7; 600])], move |answer| sender.send(answer).unwrap()).unwrap();

    let blocked = (0..).find_map(|_| {
        std::thread::yield_now();
        wal.blocked()
    });
    let text = blocked.expect("it waits").to_string();
    assert!(
        text.starts_with("disk is full: nothing is written until there is room (write failed for /node/wal/"),
        "{text}"
    );

    disk.limit_bytes(10_000);
    answers.recv().expect("answered").expect("there is room");
    assert!(wal.blocked().is_none());
}

#[test]
fn closing_on_a_full_disk_fails_waiting_writes() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    append(&wal.group(GROUP), &["kept"]).expect("there is room");
    disk.limit_bytes(250);
    let (sender, answers) = mpsc::channel();
    let written = wal.group(GROUP).append(vec![entry(2, vec![0; 600])], move |answer| sender.send(answer).unwrap());
    written.expect("it waits");
    while !wal.is_blocked() {
        std::thread::yield_now();
    }
    drop(wal);
    let error = answers.recv().expect("answered").expect_err("there is no room");
    assert!(matches!(error, WriteError::DiskFull { .. }) && error.to_string().contains("disk is full"), "{error}");
    assert_eq!(payloads(&open(&disk.crash(3)).group(GROUP)), ["kept"]);
}

#[test]
fn locked_directory_is_refused() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    assert!(matches!(try_open(&disk), Err(OpenError::Locked { .. })));
    drop(wal);
    assert!(try_open(&disk).is_ok());
}

#[test]
fn gap_is_refused_and_changes_nothing() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    for index in [0, 2] {
        let error = log.append(vec![entry(index, "x")], |_| panic!("a refused write is not answered"));
        assert!(matches!(error, Err(WriteError::NotConsecutive { expected: 1, .. })));
    }
    let error = log.append(vec![entry(1, "x"), entry(3, "y")], |_| panic!("a refused write is not answered"));
    assert!(matches!(error, Err(WriteError::NotConsecutive { expected: 2, found: 3, .. })));
    append(&log, &["first"]).expect("the log still accepts writes");
    assert_eq!(payloads(&log), ["first"]);
}

/// Fails if a callback that writes waits for the thread on which it runs.
#[test]
fn callback_may_write() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    let (sender, answers) = mpsc::channel();
    let again = log.clone();
    let first = move |_| again.append(vec![entry(2, "two")], move |a| sender.send(a).expect("the test waits")).unwrap();
    log.append(vec![entry(1, "one")], first).expect("the disk works");
    assert!(answers.recv().expect("answered").is_ok());
}

#[test]
fn panic_in_a_callback_affects_no_other_write() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    wal.group(GROUP).append(vec![entry(1, "one")], |_| panic!("a careless callback")).expect("the disk works");
    append(&wal.group(GROUP), &["two"]).expect("the log still accepts writes");
}

#[test]
fn closed_log_refuses_writes() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    drop(wal);
    assert!(matches!(append(&log, &["late"]), Err(WriteError::Closed)));
}
