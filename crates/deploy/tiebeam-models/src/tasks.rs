//! Does the tasks of workflows whose resource is `model:NAME`.

use futures::future::BoxFuture;
use tiebeam_expressions::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner, model_name};

use crate::error::ModelErrorKind;
use crate::model::Models;

impl TaskRunner for Models {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let model = self.get(model_name(&task.resource).unwrap_or_default()).slow();
        Box::pin(async move {
            model.call(&task.input).await.map_err(|error| {
                let name = match error.kind() {
                    ModelErrorKind::NotFound => "Model.NotFound",
                    ModelErrorKind::Invalid => "Model.Invalid",
                    ModelErrorKind::Engine => "Model.EngineFailed",
                    _ => "Model.Unavailable",
                };
                TaskError::new(name, error.to_string())
            })
        })
    }
}
