//! Names: an address refers to one process, a name to the process that has it now.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::{CallError, Error, ExitReason, System};

struct Greeter {
    greeting: &'static str,
}

#[tiebeam::actor]
impl Greeter {
    fn init(greeting: &'static str) -> Self {
        Self { greeting }
    }

    #[call]
    fn greet(&self, name: String) -> String {
        format!("{} {name}", self.greeting)
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // The name is registered before `init` runs, so nobody sees the actor without it.
    let first = system.starter().named("greeter").spawn::<Greeter>("hello").await?;
    println!("greeter is {:?}", system.whereis("greeter"));

    // Only one process can have a name.
    let second = system.starter().named("greeter").spawn::<Greeter>("salut").await;
    println!("a second greeter: {}", second.err().ok_or_else(|| Error::new("the name was free"))?);

    // `NamedAddr` looks up the name for each message.
    let greeter = system.named::<Greeter>(system.node(), "greeter");
    println!("by name: {}", greeter.greet("Joe".into()).await?);

    // When an actor ends, its name is free before anybody is notified of the end.
    first.stop(ExitReason::Normal).await?;
    println!("nobody has the name: {:?}", greeter.greet("Joe".into()).await);

    // The next process with the name gets the messages. The old address still refers to the process that has ended.
    let second = system.spawn::<Greeter>("salut").await?;
    system.register("greeter", second.pid())?;
    println!("by name: {}", greeter.greet("Joe".into()).await?);
    println!("by the old address: {:?}", first.greet("Joe".into()).await);
    assert_eq!(first.greet("Joe".into()).await, Err(CallError::NoProc));

    // A process can have several names.
    system.register("salutateur", second.pid())?;
    println!("unregistered {:?}, left {:?}", system.unregister("greeter"), system.whereis("salutateur"));
    Ok(())
}
