//! Bounded mailboxes: senders wait for a slow actor, or get an error.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use tiebeam::{CallError, ExitReason, System};

/// Prints lines, and sometimes waits for paper.
struct Printer {
    lines: u64,
}

#[tiebeam::actor]
impl Printer {
    fn init() -> Self {
        Self { lines: 0 }
    }

    #[cast]
    fn print(&mut self, line: String) {
        self.lines += 1;
        println!("  printed: {line}");
    }

    #[cast]
    async fn wait_for_paper(&self, paper: oneshot::Receiver<()>) {
        let _ = paper.await;
    }

    #[call]
    fn lines(&self) -> u64 {
        self.lines
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // The default limit is `SystemConfig::mailbox_messages_max`, 1,024 messages.
    let printer = system.starter().mailbox_messages_max(2).spawn::<Printer>(()).await?;

    // The printer is out of paper: it handles this message, and its mailbox has room for two more.
    let (paper, wait) = oneshot::channel();
    printer.wait_for_paper(wait).await;
    // Wait until the printer has taken that message out of its mailbox.
    while system.process_info(printer.pid()).is_some_and(|info| info.queue_len > 0) {
        tokio::task::yield_now().await;
    }

    printer.print("one".into()).await;
    printer.print("two".into()).await;

    // `try_` methods don't wait. They return an error if the mailbox is full.
    let refused = printer.try_print("three".into());
    println!("without waiting: {refused:?}");
    assert_eq!(refused, Err(CallError::Overloaded));

    // A call waits for room until its timeout expires. `Overloaded` means that it was certainly not handled, so a retry
    // is safe.
    let overloaded = printer.lines().timeout(Duration::from_millis(20)).await;
    println!("a call: {overloaded:?}");
    assert!(overloaded.is_err_and(|error| error.is_unhandled()));

    // A cast waits for room as long as necessary. This is backpressure: the sender becomes as slow as the printer.
    let mut third = Box::pin(printer.print("three".into()));
    // `now_or_never` polls the cast once, and returns `None` if it has to wait.
    println!("cast is sent: {}", third.as_mut().now_or_never().is_some());

    let _ = paper.send(());
    third.await;
    println!("lines printed: {}", printer.lines().await?);

    // Signals need no room in the mailbox. An exit takes effect at once, even if the mailbox is full.
    let (_paper, wait) = oneshot::channel();
    printer.wait_for_paper(wait).await;
    printer.print("never".into()).await;
    let ended = system.wait(printer.pid());
    system.exit(printer.pid(), ExitReason::Shutdown);
    println!("printer ended: {}", ended.await);
    Ok(())
}
