//! The advice of the areas that need no enum, because their requests have one error.

use std::error::Error;

use tiebeam_guard::{BreakerOpen, BulkheadFull, InsufficientTokens};
use tiebeam_pipeline::{PipelineEnded, PipelineError};

use super::advice::{Advice, ask, without_effect};

/// Returns the advice of `error`, if it belongs to one of these areas.
pub(super) fn advice_of(error: &(dyn Error + 'static)) -> Option<Advice> {
    macro_rules! case {
        ($error:tt: $type:ty => $advice:expr) => {
            if let Some($error) = error.downcast_ref::<$type>() {
                return Some($advice);
            }
        };
    }

    case!(error: PipelineError => without_effect!(error));
    case!(error: PipelineEnded => ask!(error));

    // A `GuardError` is generic, so it is recognized by its source.
    case!(_: BreakerOpen => Advice::TEMPORARY);
    case!(_: BulkheadFull => Advice::TEMPORARY);
    case!(_: tiebeam_world::Elapsed => outcome_unknown(true));
    case!(error: InsufficientTokens => Advice { is_retryable: error.ready_in.is_some(), may_have_been_done: false });

    #[cfg(feature = "admin")]
    case!(error: tiebeam_admin_client::Error => Advice {
        is_retryable: error.is_retryable(),
        may_have_been_done: error.may_have_been_applied(),
    });

    #[cfg(feature = "cluster")]
    {
        case!(error: tiebeam_node::log::ClientError => ask!(error));
        case!(error: tiebeam_node::alerts::AlertRuleError => outcome_unknown(error.is_retryable()));
        case!(_: tiebeam_node::resources::Overloaded => Advice::TEMPORARY);
        case!(error: tiebeam_node::telemetry::QueryError => match error {
            tiebeam_node::telemetry::QueryError::NoAnswer(_) => Advice::TEMPORARY,
            _ => Advice::REFUSED,
        });
    }

    #[cfg(feature = "durable")]
    {
        use tiebeam_node::durable::__private::RetryableCause;

        case!(error: tiebeam_node::durable::DurableError => ask!(error));
        case!(cause: RetryableCause => Advice {
            is_retryable: true,
            may_have_been_done: matches!(cause, RetryableCause::NoAnswer),
        });
        case!(error: tiebeam_node::events::StoreError => ask!(error));
        case!(error: tiebeam_node::events::QueryError => without_effect!(error));
    }

    #[cfg(feature = "node")]
    {
        case!(error: tiebeam_node::schedule::ScheduleError => ask!(error));
        case!(error: tiebeam_node::gateway::DeploymentCallError => ask!(error));
        case!(error: tiebeam_models::ModelError => outcome_unknown(error.is_retryable()));
    }

    #[cfg(feature = "docker")]
    case!(error: tiebeam_docker::DockerError => outcome_unknown(error.is_retryable()));

    #[cfg(feature = "graph")]
    case!(error: tiebeam_graph::GraphError => outcome_unknown(error.is_retryable()));

    None
}

/// Returns the advice of an error that doesn't say whether its request has taken effect.
const fn outcome_unknown(is_retryable: bool) -> Advice {
    Advice { is_retryable, may_have_been_done: true }
}
