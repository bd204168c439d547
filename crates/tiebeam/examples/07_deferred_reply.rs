//! Deferred replies: reply later, reply to many callers at once, or let another actor reply.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::future::IntoFuture;

use tiebeam::{Addr, CallError, Ctx, ExitReason, ReplyTo, System};

/// Does the slow work, so that the office can handle other messages.
struct Clerk;

#[tiebeam::actor]
impl Clerk {
    fn init() -> Self {
        Self
    }

    /// Replies to the caller of the office. A `ReplyTo` is a value that can be sent in a message.
    #[cast]
    async fn stamp(&self, form: String, reply_to: ReplyTo<String>) {
        reply_to.send(format!("{form}, stamped"));
    }
}

struct Office {
    clerk: Addr<Clerk>,
    /// The callers of `meet` so far, with their names.
    meeting: Vec<(String, ReplyTo<Vec<String>>)>,
}

#[tiebeam::actor]
impl Office {
    const MEETING_SIZE: usize = 3;

    async fn init(ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { clerk: ctx.spawn_link::<Clerk>(()).await?, meeting: Vec::new() })
    }

    /// Forwards the call to the clerk.
    #[call(deferred)]
    async fn stamp(&self, form: String, reply_to: ReplyTo<String>) {
        self.clerk.stamp(form, reply_to).await;
    }

    /// Collects callers and replies to all of them when the last one has arrived.
    #[call(deferred)]
    fn meet(&mut self, name: String, reply_to: ReplyTo<Vec<String>>) {
        self.meeting.push((name, reply_to));
        if self.meeting.len() == Self::MEETING_SIZE {
            let names: Vec<_> = self.meeting.iter().map(|(name, _)| name.clone()).collect();
            for (_, reply_to) in self.meeting.drain(..) {
                reply_to.send(names.clone());
            }
        }
    }

    /// Dropping the `ReplyTo` fails the call at once. The caller doesn't wait for its timeout.
    #[call(deferred)]
    fn drop_reply(&self, reply_to: ReplyTo<()>) {
        println!("the caller is waiting: {}", reply_to.is_awaited());
        drop(reply_to);
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let office = system.spawn::<Office>(()).await?;

    // For callers it makes no difference whether the reply is deferred.
    println!("{}", office.stamp("form A38".into()).await?);

    // A call starts when it is awaited. `into_future` turns calls into futures that can be awaited together.
    let (a, b, c) = futures::join!(
        office.meet("Joe".into()).into_future(),
        office.meet("Mike".into()).into_future(),
        office.meet("Robert".into()).into_future(),
    );
    println!("all met: {:?}", a?);
    assert_eq!(b?, c?);

    let lost = office.drop_reply().await;
    println!("lost: {lost:?}");
    assert_eq!(lost, Err(CallError::Unanswered));
    Ok(())
}
