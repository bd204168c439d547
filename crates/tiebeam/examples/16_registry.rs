//! Registries: find processes by keys of any type. A key can refer to one process or to many.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::registry::{Keys, Registry, RegistryConfig, RegistryError};
use tiebeam::{Addr, CallError, Ctx, ExitReason, Supervisor, SupervisorSpec, System};

/// Which messages a subscriber wants. The registry stores this value with the process.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Filter {
    All,
    OnlyUrgent,
}

type Topics = Registry<String, Filter>;

struct Reader {
    read: Vec<String>,
}

#[tiebeam::actor]
impl Reader {
    /// Registers the new process. A restarted reader registers again, and the entry of a process that has ended
    /// disappears.
    async fn init(args: (Topics, &'static str, Filter), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let (topics, topic, filter) = args;
        topics.register(ctx.pid(), topic.to_owned(), filter).await.map_err(ExitReason::other)?;
        Ok(Self { read: Vec::new() })
    }

    #[cast]
    fn news(&mut self, text: String) {
        self.read.push(text);
    }

    #[call]
    fn read(&self) -> Vec<String> {
        self.read.clone()
    }
}

/// Sends the text to the readers of a topic that want it, and returns how many got it.
fn publish(system: &System, topics: &Topics, topic: &str, text: &str, is_urgent: bool) -> u64 {
    let mut notified = 0;
    // `dispatch` runs the closure here, for each process under the key. It sends no message to the registry's process.
    topics.dispatch(topic, |pid, filter| {
        let reader: Addr<Reader> = system.addr(pid);
        let is_wanted = filter == Filter::All || is_urgent;
        if is_wanted && reader.try_news(text.to_owned()).is_ok() {
            notified += 1;
        }
    });
    notified
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // A supervisor runs two registries: one for topics, whose keys can have many processes, and one with unique keys.
    let topics = Topics::new(&system, RegistryConfig { keys: Keys::Duplicate, ..RegistryConfig::default() });
    let rooms = Registry::<(u32, &'static str)>::new(&system, RegistryConfig::default());
    let spec = SupervisorSpec::rest_for_one().child(topics.child_spec("topics")).child(rooms.child_spec("rooms"));
    let root = system.spawn::<Supervisor>(spec).await?;

    // Both readers follow the weather, but Mike wants only urgent news.
    let joe = system.spawn::<Reader>((topics.clone(), "weather", Filter::All)).await?;
    let mike = system.spawn::<Reader>((topics.clone(), "weather", Filter::OnlyUrgent)).await?;
    println!("weather is followed by {:?}", topics.lookup("weather"));

    println!("notified of rain: {}", publish(&system, &topics, "weather", "rain", false));
    println!("notified of a storm: {}", publish(&system, &topics, "weather", "storm", true));
    let read = (joe.read().await?, mike.read().await?);
    println!("read: {read:?}");
    assert_eq!(read, (vec!["rain".to_owned(), "storm".to_owned()], vec!["storm".to_owned()]));

    // The stored value can be changed, and a process can be registered under several keys.
    topics.update_value(mike.pid(), "weather".into(), Filter::All).await?;
    topics.register(mike.pid(), "sports".into(), Filter::All).await?;
    println!("mike follows {:?}", topics.keys(mike.pid()));

    // As soon as a process has ended, the registry doesn't find it any more.
    joe.stop(ExitReason::Normal).await?;
    let notified = publish(&system, &topics, "weather", "sun", false);
    println!("notified of sun: {notified}");
    assert_eq!(notified, 1);

    // A unique key has at most one process.
    rooms.register(mike.pid(), (7, "lobby"), ()).await?;
    let duplicate = rooms.register(root.pid(), (7, "lobby"), ()).await;
    println!("a second one in the lobby: {duplicate:?}");
    assert_eq!(duplicate, Err(RegistryError::Taken { holder: mike.pid() }));

    // `Via` looks up the key for each message, as `NamedAddr` does. It takes the message types that the macro
    // generates: `ReaderNews` for `Reader::news`, and `ReaderRead` for `Reader::read`.
    let lobby = rooms.via::<Reader>((7, "lobby"));
    lobby.cast(ReaderNews("you have a visitor".into())).await;
    println!("in the lobby: {:?}", lobby.call(ReaderRead).await?);
    // `addr` returns the address of the process that has the key now. It has the actor's methods.
    println!("the same: {:?}", lobby.addr().read().await?.last());

    mike.stop(ExitReason::Normal).await?;
    let empty = lobby.call(ReaderRead).await;
    println!("an empty lobby: {empty:?}");
    assert_eq!(empty, Err(CallError::NoProc));

    root.stop(ExitReason::Shutdown).await?;
    Ok(())
}
