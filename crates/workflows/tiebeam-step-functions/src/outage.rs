//! Ends the long waits of clients on a node that can't serve.

use std::time::Duration;

use tiebeam_admin::Availability;

use crate::fault::Fault;

/// How long a request that is safe to repeat waits during an outage.
const GRACE: Duration = Duration::from_secs(1);

/// The same for the wait for a synchronous execution, which should outlast a failover.
const EXECUTION_GRACE: Duration = Duration::from_secs(15);

/// Gives `work` up during an outage, with an error after which SDKs try again.
pub(crate) async fn or_retry<T>(
    availability: &Availability,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::select! {
        biased;
        result = work => result,
        outage = availability.until_unable_for(GRACE) => {
            tracing::debug!(%outage, "giving up a request during an outage");
            Err(Fault::unavailable(outage))
        }
    }
}

/// Gives up the `wait` for the execution `arn` during an outage. SDKs don't retry after this error, which would start a
/// second execution.
pub(crate) async fn or_unknown<T>(
    availability: &Availability,
    arn: &str,
    wait: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::select! {
        biased;
        result = wait => result,
        outage = availability.until_unable_for(EXECUTION_GRACE) => {
            tracing::debug!(arn, %outage, "giving up the wait for an execution during an outage");
            let message = format!("{outage}; {arn} continues, so ask another node with DescribeExecution");
            Err(Fault::new("ExecutionOutcomeUnknown", message))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tiebeam_admin::Outage;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outage_ends_waits_but_never_makes_an_sdk_repeat_an_execution() {
        let availability = Availability::default();
        let mut poll = Box::pin(or_retry::<()>(&availability, pending()));
        assert!(tiebeam_world::timeout(Duration::from_mins(1), &mut poll).await.is_err());
        availability.set(Some(Outage::CutOff));
        assert!(poll.await.unwrap_err().is_retryable());
        assert!(!or_unknown::<()>(&availability, "arn", pending()).await.unwrap_err().is_retryable());
    }
}
