use serde::{Deserialize, Serialize};
use tiebeam_http::AllowedHosts;
use tiebeam_states::service_models::ServiceModels;
use tiebeam_subsystem::{InvalidValue, Section};

/// The HTTP requests that workflow tasks send from this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TasksSection {
    /// Hosts that workflow tasks and the webhooks of routes may call, such as `api.example.com`, `*.example.com:443` or
    /// `10.0.0.7`. An empty list allows all except link-local addresses.
    pub hosts: Vec<String>,
    /// The folder `botocore/data` of an AWS SDK. With it, `TestState` checks mocked results against the API models of
    /// AWS.
    pub aws_models: String,
}

impl TasksSection {
    /// Returns `aws_models`, unless it is empty.
    #[doc(hidden)]
    #[must_use]
    pub fn aws_models_folder(&self) -> Option<&str> {
        Some(&*self.aws_models).filter(|folder| !folder.is_empty())
    }
}

impl Section for TasksSection {
    fn check(&self) -> Result<(), InvalidValue> {
        if let Some(Err(error)) = self.aws_models_folder().map(|folder| ServiceModels::new(folder).check()) {
            let reason = format!("expected the folder botocore/data of an SDK of AWS: {error}");
            return Err(InvalidValue::new("tasks.aws_models", &self.aws_models, reason));
        }
        let expected = "expected a name, *.DOMAIN or an address, each with an optional :PORT";
        AllowedHosts::new(&self.hosts)
            .map(drop)
            .map_err(|error| InvalidValue::new("tasks.hosts", error.entry, expected))
    }
}
