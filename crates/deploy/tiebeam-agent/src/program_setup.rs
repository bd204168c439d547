//! Prepares the user, the files, the directories and the memory limit of a program.

use std::path::{Path, PathBuf};

use tiebeam_api::deployment::{ServiceSpec, StopSignal, StopTarget};
use tiebeam_ports::PortConfig;
use tiebeam_world::blocking_io;

use crate::account::Account;
use crate::cgroup::{MemoryGroup, ParentGroup};
use crate::data_dir;
use crate::error::PrepareError;
use crate::files::{self, Files};
use crate::hosted::HostedNode;
use crate::instance::Instance;

/// What one run of a program needs on its node. Keep it until the program's processes have ended.
pub(crate) struct ProgramSetup {
    mark: u64,
    /// `None` for the node's own user.
    account: Option<Account>,
    files: Option<Files>,
    data: Option<PathBuf>,
    memory: Option<MemoryGroup>,
    pub(crate) node: Option<HostedNode>,
}

impl ProgramSetup {
    pub(crate) async fn prepare(instance: &Instance) -> Result<Self, PrepareError> {
        let files = files::fetch(instance).await?;
        let host = &instance.host;
        let spec = &instance.spec;

        let number = instance.assignment.instance;
        let data = spec.data.as_ref().map(|_| data_dir::path(&host.services_dir(), &spec.name, number));
        let account = blocking_io({
            let spec = spec.clone();
            let expects_data = instance.expects_data();
            let files = files.as_ref().map(|files| files.dir().to_owned());
            let data = data.clone();
            move || {
                if expects_data && let Some(data) = &data {
                    data_dir::check_exists(data)?;
                }
                prepare_user(&spec, files.as_deref(), data.as_deref())
            }
        });
        let account = account.await.map_err(PrepareError::Account)?;

        let owner = account.as_ref().map(|account| (account.uid, account.gid));
        let node = if spec.process.node {
            Some(host.hosted.prepare(&host.context, host.services_dir(), owner).await?)
        } else {
            None
        };

        let mark = host.marks.take();
        let memory = limit_memory(instance, mark).await;
        Ok(Self { mark, account, files, data, memory, node })
    }

    pub(crate) fn configure(&self, spec: &ServiceSpec, mut config: PortConfig) -> PortConfig {
        if let Some(directory) = self.working_directory(spec) {
            config = config.current_dir(directory);
        }
        if let Some(account) = &self.account {
            config = config.user(account.uid, account.gid, account.groups.clone());
            config = config.env("HOME", &account.home).env("USER", &account.name);
        }
        if let Some(memory) = &self.memory {
            config = config.cgroup(&memory.dir);
        }

        if let Some(files) = &self.files {
            config = config.env("TIEBEAM_FILES", files.dir());
        }
        if let Some((data, dir)) = spec.data.as_ref().zip(self.data.as_ref()) {
            config = config.env(&data.variable, dir);
        }
        for (name, value) in self.node.iter().flat_map(HostedNode::environment) {
            config = config.env(name, value);
        }

        if spec.process.stop == StopTarget::Main {
            config = match spec.process.signal {
                Some(StopSignal::Interrupt) => config.interrupt_main_first(),
                Some(StopSignal::Quit) => config.quit_main_first(),
                // Most Rust programs wait only for Ctrl-C.
                None if self.node.is_some() => config.interrupt_main_first(),
                _ => config.signal_main_first(),
            };
        }
        config.mark(self.mark)
    }

    /// Replaces `${FILES}` and the variable of the data directory by their paths.
    pub(crate) fn with_paths(&self, spec: &ServiceSpec, text: &str) -> String {
        let mut text = text.to_owned();
        if let Some(files) = &self.files {
            text = text.replace("${FILES}", &files.dir().to_string_lossy());
        }
        if let Some((data, dir)) = spec.data.as_ref().zip(self.data.as_ref()) {
            text = text.replace(&format!("${{{}}}", data.variable), &dir.to_string_lossy());
        }
        text
    }

    pub(crate) fn has_run_out_of_memory(&self) -> bool {
        self.memory.as_ref().is_some_and(MemoryGroup::has_run_out)
    }

    /// Returns `None` for the node's own working directory, which may be closed to other users.
    fn working_directory(&self, spec: &ServiceSpec) -> Option<PathBuf> {
        let root = self.account.as_ref().map(|_| Path::new("/"));
        let files = self.files.as_ref().map(Files::dir);
        match &spec.process.directory {
            Some(directory) => {
                Some(files.or(self.data.as_deref()).map(Path::to_owned).unwrap_or_default().join(directory))
            }
            None => files.or(root).map(Path::to_owned),
        }
    }
}

/// Finds the program's user, and makes sure that it can use its directories. Blocks.
fn prepare_user(spec: &ServiceSpec, files: Option<&Path>, data: Option<&Path>) -> std::io::Result<Option<Account>> {
    let account = spec.process.user.as_deref().map(Account::find).transpose()?.filter(|account| !account.is_own());
    if let Some((account, files)) = account.as_ref().zip(files) {
        account.check_reaches(files)?;
    }

    if let Some(data) = data {
        data_dir::prepare(data, account.as_ref())?;
        let relative = spec.process.directory.as_deref().map(Path::new).filter(|directory| directory.is_relative());
        if files.is_none()
            && let Some(relative) = relative
        {
            data_dir::prepare_within(data, relative, account.as_ref())?;
        }
    }
    Ok(account)
}

/// If the limit can't be set, the program runs without it, and its report says why.
async fn limit_memory(instance: &Instance, mark: u64) -> Option<MemoryGroup> {
    let bytes = instance.spec.resources.memory?.bytes;
    let group = blocking_io(move || ParentGroup::own()?.limit(mark, bytes)).await;
    instance.update_details(|details| details.unlimited_memory = group.as_ref().err().map(ToString::to_string));
    group.inspect_err(|error| instance.note(&format!("has no memory limit: {error}"))).ok()
}
