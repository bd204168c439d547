//! Code change: a new actor continues with the state of an old one, possibly with newer code.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::{ExitReason, System};

/// The current version. In practice the two versions are different builds, and the exported state is stored in a file.
mod old {
    use tiebeam::actors::{CodeChange, ExportedState};
    use tiebeam::{Ctx, ExitReason};

    pub(crate) struct Poll {
        yes: u64,
    }

    #[tiebeam::actor(vis = pub(crate))]
    impl Poll {
        fn init() -> Self {
            Self { yes: 0 }
        }

        #[call]
        fn vote(&mut self) -> u64 {
            self.yes += 1;
            self.yes
        }
    }

    impl CodeChange for Poll {
        const VERSION: u32 = 1;

        fn export(&self) -> Vec<u8> {
            self.yes.to_string().into_bytes()
        }

        /// Accepts only its own version. It can't know the format of later ones.
        async fn import(exported: ExportedState, (): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
            let ExportedState { version, state } = exported;
            let unreadable = || ExitReason::Other(format!("version {version} can't be read"));
            if version != Self::VERSION {
                return Err(unreadable());
            }

            let yes = String::from_utf8_lossy(&state).parse().map_err(|_| unreadable())?;
            Ok(Self { yes })
        }
    }
}

/// The next version, which also counts votes against.
mod new {
    use tiebeam::actors::{CodeChange, ExportedState};
    use tiebeam::{Ctx, ExitReason};

    pub(crate) struct Poll {
        yes: u64,
        no: u64,
    }

    #[tiebeam::actor(vis = pub(crate))]
    impl Poll {
        fn init() -> Self {
            Self { yes: 0, no: 0 }
        }

        /// Returns the votes for and against.
        #[call]
        fn vote(&mut self, is_for: bool) -> (u64, u64) {
            if is_for {
                self.yes += 1;
            } else {
                self.no += 1;
            }
            (self.yes, self.no)
        }
    }

    impl CodeChange for Poll {
        const VERSION: u32 = 2;

        fn export(&self) -> Vec<u8> {
            format!("{} {}", self.yes, self.no).into_bytes()
        }

        async fn import(exported: ExportedState, (): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
            let text = String::from_utf8_lossy(&exported.state);
            let counts: Option<Vec<u64>> = text.split(' ').map(|count| count.parse().ok()).collect();

            match (exported.version, counts.as_deref()) {
                // Version 1 had no votes against.
                (1, Some(&[yes])) => Ok(Self { yes, no: 0 }),
                (2, Some(&[yes, no])) => Ok(Self { yes, no }),
                (version, _) => Err(ExitReason::Other(format!("version {version} can't be read"))),
            }
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    // The macro generates a client trait for each actor. It gives the actor's addresses their methods.
    use new::PollClient as _;
    use old::PollClient as _;

    let system = System::local();
    let before = system.starter().named("poll").spawn::<old::Poll>(()).await?;
    before.vote().await?;
    println!("votes in the old version: {}", before.vote().await?);

    // Suspend the actor, so that it counts no vote after the export. If a later step fails, `resume` continues with the
    // old actor.
    system.suspend(before.pid()).await?;
    let exported = before.export().await?;
    println!("exported: version {}, {} bytes", exported.version, exported.state.len());
    let after = system.starter().import::<new::Poll>(exported, ()).await?;

    // Stop the old actor last. Calls that wait in its mailbox fail, so their callers know that the vote was not
    // counted.
    let ended = system.wait(before.pid());
    system.exit(before.pid(), ExitReason::Shutdown);
    println!("the old version ended: {}", ended.await);

    // The new actor takes over the name, and has the votes of the old one.
    system.register("poll", after.pid())?;
    let poll = system.named::<new::Poll>(system.node(), "poll");
    let counts = poll.vote(false).await?;
    println!("votes in the new version: {counts:?}");
    assert_eq!(counts, (2, 1));

    // The old version refuses the state of the new one instead of misreading it.
    let refused = system.starter().import::<old::Poll>(after.export().await?, ()).await.err();
    println!("the old version with the state of the new: {refused:?}");
    assert_eq!(refused, Some(ExitReason::Other("version 2 can't be read".into())));
    Ok(())
}
