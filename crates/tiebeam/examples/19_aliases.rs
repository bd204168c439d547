//! Aliases: additional addresses that an actor can deactivate, and addresses whose messages have priority.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::future::IntoFuture;

use tiebeam::actors::Alias;
use tiebeam::{CallError, Ctx, ReplyTo, System};

/// Offers a job and accepts the first bid.
#[derive(Default)]
struct Broker {
    bids: Vec<String>,
    /// While an auction runs: its address for bids, and the caller that waits for the first one.
    auction: Option<(Alias<Self>, ReplyTo<String>)>,
}

#[tiebeam::actor]
impl Broker {
    fn init() -> Self {
        Self::default()
    }

    /// Returns the address for bids. It works until the broker deactivates it.
    #[call]
    fn open(&self, ctx: &mut Ctx<Self>) -> Alias<Self> {
        ctx.alias()
    }

    /// Replies with the first bid that arrives, and then deactivates `alias`.
    #[call(deferred)]
    fn first(&mut self, alias: Alias<Self>, reply_to: ReplyTo<String>) {
        self.auction = Some((alias, reply_to));
    }

    #[cast]
    fn bid(&mut self, bidder: String) {
        self.bids.push(bidder.clone());
        if let Some((alias, reply_to)) = self.auction.take() {
            // From now on no bid is handled, not even one that already waits. So this handler needs no check.
            alias.deactivate();
            reply_to.send(bidder);
        }
    }

    #[call]
    fn bids(&self) -> Vec<String> {
        self.bids.clone()
    }

    /// Returns an address whose messages are handled before all others. Give it to senders that send few and urgent
    /// messages.
    #[call]
    fn hotline(&self, ctx: &mut Ctx<Self>) -> Alias<Self> {
        ctx.priority_alias()
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let broker = system.spawn::<Broker>(()).await?;

    // The first bid wins. The other bids already wait in the mailbox and are dropped there.
    let bids = broker.open().await?;
    let send_bids = async {
        // The broker is suspended, so that all three bids wait when it resumes.
        system.suspend(broker.pid()).await?;
        for bidder in ["Joe", "Mike", "Robert"] {
            // An alias takes the message type that the macro generates for `Broker::bid`.
            bids.try_cast(BrokerBid(bidder.into()))?;
        }
        system.resume(broker.pid()).await
    };
    let (first, sent) = futures::join!(broker.first(bids.clone()).into_future(), send_bids);
    sent?;

    println!("first: {}", first?);
    let handled = broker.bids().await?;
    println!("handled: {handled:?}, dropped: {:?}", system.process_info(broker.pid()).map(|info| info.dropped));
    assert_eq!(handled, ["Joe"]);

    // Later senders get an error, as if the actor had ended. That holds for all clones of the alias.
    let late = bids.try_cast(BrokerBid("Bjarne".into()));
    println!("late: {late:?}, active: {}", bids.is_active());
    assert_eq!(late, Err(CallError::NoProc));

    // The actor itself still runs and has its usual address.
    broker.bid("Ada".into()).await;
    assert_eq!(broker.bids().await?, ["Joe", "Ada"]);

    // Messages through a priority alias overtake waiting messages and keep their order among each other.
    let hotline = broker.hotline().await?;
    system.suspend(broker.pid()).await?;
    broker.try_bid("patient".into())?;
    hotline.try_cast(BrokerBid("fire".into()))?;
    broker.try_bid("patient too".into())?;
    hotline.try_cast(BrokerBid("flood".into()))?;
    system.resume(broker.pid()).await?;

    // The first two bids are those from above.
    let order = broker.bids().await?.split_off(2);
    println!("in this order: {order:?}");
    assert_eq!(order, ["fire", "flood", "patient", "patient too"]);
    Ok(())
}
