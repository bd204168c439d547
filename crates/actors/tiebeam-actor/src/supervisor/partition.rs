use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::thread::available_parallelism;

use tiebeam_world::lock;

use super::{CHILDREN_MAX, ChildSpec, SupervisorSpec};
use crate::{Actor, Addr, ExitReason, Pid, Starter, System};

/// Runs several children of one actor type and selects one of them by a key. For work that would overload a single
/// actor.
///
/// This value is a handle: it describes the supervisor, and finds its children while it runs. Start the supervisor
/// once, with [`spec`](Self::spec). Clones refer to the same children. The partitions have nothing to do with those of
/// topics.
///
/// ```
/// # use tiebeam_actor::{Agent, CallError, ChildSpec, PartitionSupervisor, SupervisorSpec, System};
/// # async fn example(system: System, user: &str) -> Result<(), CallError> {
/// let hits = PartitionSupervisor::<Agent<u64>>::new(&system, None, |_partition| 0);
/// let tree = SupervisorSpec::one_for_one().child(ChildSpec::supervisor("hits", hits.spec()));
/// // Once the tree has started:
/// hits.addr(user).update(|hits| *hits += 1).await?;
/// # Ok(())
/// # }
/// ```
///
/// Further reading: `PartitionSupervisor` of Elixir.
pub struct PartitionSupervisor<A: Actor> {
    system: System,
    partitions: Arc<[Partition<A>]>,
}

struct Partition<A: Actor> {
    args: Box<dyn Fn() -> A::Args + Send + Sync>,
    /// The address of the current child; `None` before the first start.
    addr: Mutex<Option<Addr<A>>>,
}

impl<A: Actor> PartitionSupervisor<A> {
    /// Describes `count` children, or one per core if `count` is `None`. The number is clamped to 1 to 1,024. `args`
    /// creates the arguments of the child of each partition; partitions are numbered from 0.
    pub fn new(system: &System, count: Option<u32>, args: impl Fn(u32) -> A::Args + Send + Sync + 'static) -> Self {
        let cores = || available_parallelism().map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(u32::MAX));
        let count = count.unwrap_or_else(cores).clamp(1, CHILDREN_MAX as u32);

        let args = Arc::new(args);
        let partition = |number| {
            let args = Arc::clone(&args);
            Partition { args: Box::new(move || args(number)), addr: Mutex::new(None) }
        };
        Self { system: system.clone(), partitions: (0..count).map(partition).collect() }
    }

    /// Describes the supervisor. Its strategy is one-for-one, its children are permanent, and their ids are the numbers
    /// of their partitions.
    #[must_use]
    pub fn spec(&self) -> SupervisorSpec {
        self.spec_with(|child| child)
    }

    /// Describes the supervisor, after `change` was applied to each child's spec, for example to call
    /// [`ChildSpec::is_supervisor`].
    #[must_use]
    pub fn spec_with(&self, change: impl Fn(ChildSpec) -> ChildSpec) -> SupervisorSpec {
        let mut spec = SupervisorSpec::one_for_one();
        for number in 0..self.count() {
            let handle = self.clone();
            let child = ChildSpec::new(number.to_string(), move |starter| handle.clone().start(starter, number));
            spec = spec.child(change(child));
        }
        spec
    }

    /// Returns the child that currently serves `key`. Call this for each message, because a restarted child has a new
    /// address.
    ///
    /// Equal keys always map to the same partition within one run of the program. Before the first start of a child and
    /// during its restart, calls fail with [`CallError::NoProc`](crate::CallError::NoProc).
    #[must_use]
    pub fn addr<K: Hash + ?Sized>(&self, key: &K) -> Addr<A> {
        // `DefaultHasher::new` always uses the same seed, unlike the hasher of a hash map.
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let index = hasher.finish() % self.partitions.len() as u64;
        self.addr_of(&self.partitions[index as usize])
    }

    /// Returns the child of a partition, as [`addr`](Self::addr) does; `None` if the partition doesn't exist.
    #[must_use]
    pub fn partition(&self, number: u32) -> Option<Addr<A>> {
        self.partitions.get(number as usize).map(|partition| self.addr_of(partition))
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.partitions.len() as u32
    }

    async fn start(self, starter: Starter, number: u32) -> Result<Pid, ExitReason> {
        let partition = &self.partitions[number as usize];
        let addr = starter.spawn::<A>((partition.args)()).await?;
        let pid = addr.pid();
        *lock(&partition.addr) = Some(addr);
        Ok(pid)
    }

    /// Before the first start this is the address of the node's root pid, under which no actor runs.
    fn addr_of(&self, partition: &Partition<A>) -> Addr<A> {
        let addr = lock(&partition.addr);
        addr.clone().unwrap_or_else(|| self.system.addr(self.system.root()))
    }
}

impl<A: Actor> Clone for PartitionSupervisor<A> {
    fn clone(&self) -> Self {
        Self { system: self.system.clone(), partitions: Arc::clone(&self.partitions) }
    }
}

impl<A: Actor> fmt::Debug for PartitionSupervisor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionSupervisor").field("count", &self.count()).finish_non_exhaustive()
    }
}
