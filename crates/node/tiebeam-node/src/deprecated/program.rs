//! The builder of whole programs that came before [`NodeBuilder::run`](crate::NodeBuilder::run).

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::app::Application;
use crate::launch::{Launch, Source};
use crate::program::{self, ProgramError};

/// A program that is a node, with applications of its own.
#[must_use = "a program does nothing until it is run"]
#[doc(hidden)]
#[deprecated(since = "0.1.5", note = "use `Node::builder().app(app).run()`")]
pub struct Program(program::Program);

impl Program {
    /// Makes a program with the process's command line.
    pub fn from_args() -> Self {
        Self::with_args(std::env::args_os().skip(1))
    }

    /// Makes a program with these arguments after its name.
    pub fn with_args(arguments: impl IntoIterator<Item: Into<OsString>>) -> Self {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        Self(program::Program::new(Launch::default(), &arguments))
    }

    /// Makes a program that reads its command line by itself. `config` means the same as `--config`.
    pub fn with_config(config: Option<PathBuf>) -> Self {
        let mut launch = Launch::default();
        launch.source = config.map_or(Source::Environment, Source::File);
        Self(program::Program::new(launch, &[]))
    }

    /// Adds an application that runs on every node.
    pub fn app(mut self, app: impl Application) -> Self {
        self.0.launch.add_app(Arc::new(app));
        self
    }

    /// Adds an application that runs only on nodes whose configuration has its section `[apps.NAME]`.
    pub fn optional_app(self, app: impl Application) -> Self {
        self.optional_apps([Arc::new(app) as _])
    }

    /// Adds several applications as [`Program::optional_app`] does.
    pub fn optional_apps(mut self, apps: impl IntoIterator<Item = Arc<dyn Application>>) -> Self {
        for app in apps {
            self.0.launch.add_optional_app(app);
        }
        self
    }

    /// Also stops the node when `parent_ended` completes, and gives any stop 30 seconds.
    pub fn stop_with_parent(mut self, parent_ended: BoxFuture<'static, ()>) -> Self {
        self.0.parent_ended = Some(parent_ended);
        self
    }

    /// Also stops the node when its standard input ends.
    pub fn stop_with_stdin(self) -> Self {
        self.stop_with_parent(program::end_of_stdin())
    }

    /// Runs the node until it is told to stop, and returns the exit status.
    pub fn run(self) -> ExitCode {
        self.0.run()
    }

    /// As [`Program::run`], but returns the error.
    pub fn try_run(self) -> Result<(), ProgramError> {
        self.0.try_run()
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Program").field(&self.0.launch).finish()
    }
}
