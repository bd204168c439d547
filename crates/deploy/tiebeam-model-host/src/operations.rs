//! The admin operations of models.

use std::time::Duration;

use serde_json::Value;
use tiebeam_admin::{Call, Need, Operations, Problem};
use tiebeam_api::Operation as _;
use tiebeam_api::model::{ModelJob, ModelList, ModelProgress, ModelSpec};
use tiebeam_api::operations::{
    AddModel, CallModel, GetModelJob, GetModelSpec, ListModels, LoadModel, RemoveModel, SubmitModelJob, UnloadModel,
};
use tiebeam_api::rights::Callee;
use tiebeam_declared::StoreError;
use tiebeam_models::ModelError;
use tiebeam_models::declaration::Declaration;

use crate::catalog::{Catalog, ChangeError};
use crate::openai::status;

/// How long a request may wait for the result of a job.
const WAIT_MS_MAX: u64 = 30_000;

pub(crate) fn operations(catalog: &Catalog) -> Operations {
    Operations::default()
        .with_state(catalog, list)
        .with_state(catalog, add)
        .with_state(catalog, spec)
        .with_state(catalog, load)
        .with_state(catalog, unload)
        .with_state(catalog, remove)
        .with_state(catalog, call)
        .with_state(catalog, submit)
        .with_state(catalog, job)
        .allow_by_acls(&[CallModel::DECLARATION], &[Need::call(Callee::Model, "name")])
}

async fn list(catalog: Catalog, _: Call, _: ListModels) -> Result<ModelList, Problem> {
    catalog.list().await.map_err(problem)
}

async fn add(catalog: Catalog, call: Call, request: AddModel) -> Result<ModelProgress, Problem> {
    catalog.add(request.spec, call.caller().name()).await.map_err(change_problem)
}

async fn spec(catalog: Catalog, _: Call, request: GetModelSpec) -> Result<ModelSpec, Problem> {
    let declaration: Declaration = catalog.store().read(&request.name).await?.require()?;
    Ok(declaration.spec)
}

async fn load(catalog: Catalog, _: Call, request: LoadModel) -> Result<ModelProgress, Problem> {
    catalog.load(&request.name).await.map_err(problem)
}

async fn unload(catalog: Catalog, _: Call, request: UnloadModel) -> Result<(), Problem> {
    catalog.unload(&request.name).await.map_err(problem)
}

async fn remove(catalog: Catalog, _: Call, request: RemoveModel) -> Result<(), Problem> {
    catalog.remove(&request.name).await.map_err(change_problem)
}

async fn call(catalog: Catalog, _: Call, request: CallModel) -> Result<Value, Problem> {
    let mut model = catalog.models.get(&request.name);
    if let Some(timeout_ms) = request.timeout_ms {
        model = model.timeout(Duration::from_millis(timeout_ms));
    }

    let answer = model.call_bytes(request.request).await.map_err(problem)?;
    serde_json::from_slice(&answer).map_err(|error| Problem::internal(format!("the answer is no JSON: {error}")))
}

async fn submit(catalog: Catalog, _: Call, request: SubmitModelJob) -> Result<ModelJob, Problem> {
    let mut job = ModelJob::default();
    job.id = catalog.models.get(&request.name).submit_bytes(request.request).await.map_err(problem)?;
    Ok(job)
}

async fn job(catalog: Catalog, _: Call, request: GetModelJob) -> Result<ModelJob, Problem> {
    match request.wait_ms.unwrap_or(0) {
        ms @ 0..=WAIT_MS_MAX => catalog.models.job(&request.id, Duration::from_millis(ms)).await.map_err(problem),
        ms => Err(Problem::invalid(format!("wait_ms is {ms}, expected at most {WAIT_MS_MAX}"))),
    }
}

pub(crate) fn change_problem(error: ChangeError) -> Problem {
    match error {
        ChangeError::Model(error) => problem(error),
        // Released clients expect status 400 at the limit of models.
        ChangeError::Store(error @ StoreError::TooMany { .. }) => Problem::invalid(error),
        ChangeError::Store(error) => error.into(),
    }
}

fn problem(error: ModelError) -> Problem {
    Problem::new(status(error.kind()), error)
}
