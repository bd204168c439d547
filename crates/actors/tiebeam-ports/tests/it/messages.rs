use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tiebeam_actor::{CallError, ExitReason};
use tiebeam_ports::{CloseInput, Message, OUTPUT_LINES_MAX, OutputStream, PortClient, PortError};
use tokio::sync::mpsc;

use super::*;

/// Lets a port pass its messages to a channel, which holds `capacity` of them.
fn with_channel(config: PortConfig, capacity: usize) -> (PortConfig, mpsc::Receiver<Bytes>) {
    let (sender, receiver) = mpsc::channel(capacity);
    let config = config.protocol(Protocol::Lines).on_message(move |message| {
        let sender = sender.clone();
        async move { drop(sender.send(message.body).await) }
    });
    (config, receiver)
}

#[tokio::test]
async fn a_filter_gets_messages_and_its_output_arrives_before_the_exit() {
    let (config, mut received) = with_channel(PortConfig::new("sort"), 8);
    let (system, port, _) = start(config).await;
    let ended = system.wait(port.pid());
    for line in ["b", "c", "a"] {
        port.cast(Message(line.into())).await;
    }
    port.cast(CloseInput).await;
    assert_eq!(ended.await, ExitReason::Normal);
    assert_eq!([(); 3].map(|()| received.try_recv().unwrap()), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_message_after_the_input_was_closed_is_refused() {
    let (_, port, _) = start(shell("sleep 600").protocol(Protocol::Lines)).await;
    port.cast(CloseInput).await;
    let refused = port.call(Message("hi".into())).timeout(LONG).await.unwrap();
    assert_eq!(refused, Err(PortError::InvalidRequest("its input is closed".to_owned())));
}

#[tokio::test]
async fn a_slow_receiver_slows_the_sender_down_and_loses_nothing() {
    let (config, mut received) = with_channel(PortConfig::new("cat").hang_timeout(LONG), 1);
    let (_, port, _) = start(config).await;
    let line = |number: usize| Bytes::from(format!("{number}{}", " ".repeat(1 << 20)));
    let mut sent = 0;
    while port.call(Message(line(sent))).timeout(10 * SHORT).await != Err(CallError::Timeout) {
        sent += 1;
        assert!(sent < 16, "the port buffers without a limit");
    }
    for number in 0..sent {
        assert!(received.recv().await.unwrap() == line(number));
    }
}

#[tokio::test]
async fn a_reply_passes_messages_whose_receiver_is_busy() {
    let (config, mut received) = with_channel(shell_worker(), 1);
    let (_, port, _) = start(config).await;
    assert_eq!(port.request("seq 20000; reply done", LONG).await.unwrap(), "done");
    for number in 1..=20_000 {
        assert_eq!(received.recv().await.unwrap(), number.to_string());
    }
}

#[tokio::test]
async fn a_receiver_and_a_program_that_wait_for_each_other_end_the_port() {
    let own = Arc::new(OnceLock::<Addr<Port>>::new());
    let port = Arc::clone(&own);
    let config = PortConfig::new("cat").protocol(Protocol::Lines).hang_timeout(SHORT).on_message(move |_| {
        let port = port.get().unwrap().clone();
        async move { while port.call(Message(vec![b'x'; 1 << 20].into())).timeout(LONG).await.is_ok() {} }
    });
    let (system, port, _) = start(config).await;
    own.set(port.clone()).unwrap();
    let (reason, ()) = tokio::join!(system.wait(port.pid()), port.cast(Message("go".into())));
    let expected = "cat was blocked for 50ms by the receiver of its messages, which may be waiting for the port";
    assert_eq!(reason, ExitReason::other(expected));
}

#[tokio::test]
async fn without_a_protocol_both_streams_are_logged() {
    let (_, _, observer) = start(shell("cat; echo out; printf err >&2")).await;
    WAIT.until_true("the program has exited", || observer.status().last_exit.is_some()).await;
    let mut lines: Vec<_> = observer.lines_after(0).into_iter().map(|line| (line.text, line.stream)).collect();
    lines.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(lines, [("err".to_owned(), OutputStream::Stderr), ("out".to_owned(), OutputStream::Stdout)]);
}

#[tokio::test]
async fn a_flood_on_standard_error_blocks_nothing_and_its_end_is_kept() {
    let (_, port, observer) = start(shell_worker()).await;
    assert_eq!(port.request("seq 50000 >&2; reply done", LONG).await.unwrap(), "done");
    assert_eq!(observer.wait_for_lines_after(49_999).await[0].text, "50000");
    assert_eq!(observer.lines_after(0).len(), OUTPUT_LINES_MAX);
}
