//! The error of workflows.

use tiebeam_node::workflow::typed::ResultError;
use tiebeam_node::workflow::{
    DeployError, DryRunError, ForkError, HistoryError, OperateError, RequestError, StartDeployedError, StartError,
    WorkflowError,
};

use super::advice::{Advice, ask, without_effect};
use super::area::area_error;

area_error! {
    /// Any error of workflows. `?` converts each of them into it.
    pub enum Error {
        /// The cluster didn't answer a request, or couldn't take it.
        Request(error: RequestError) => ask!(error),
        /// An instance didn't start.
        Start(error: StartError) => ask!(error),
        /// An instance of a deployed definition didn't start.
        StartDeployed(error: StartDeployedError) => ask!(error),
        /// An instance has no result.
        Result(error: ResultError) => Advice { is_retryable: error.is_retryable(), may_have_been_done: true },
        /// An instance wasn't signalled, cancelled, retried or otherwise changed.
        Operate(error: OperateError) => ask!(error),
        /// A definition wasn't deployed.
        Deploy(error: DeployError) => ask!(error),
        /// A history wasn't read.
        History(error: HistoryError) => without_effect!(error),
        /// An instance wasn't forked.
        Fork(error: ForkError) => ask!(error),
        /// A dry run has no result.
        DryRun(error: DryRunError) => without_effect!(error),
        /// A step or a child has failed after its own retries, or the code has aborted.
        Failed(_: WorkflowError) => Advice::UNKNOWN,
    }
}
