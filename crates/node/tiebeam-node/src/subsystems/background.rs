//! Supervises the node's background tasks, and lists and cancels those of all nodes.

use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use tiebeam_actor::Pid;
use tiebeam_admin::{Operations, Problem};
use tiebeam_api::TaskList;
use tiebeam_api::operations::{CancelTask, ListTasks};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Subsystem, Tree, gather};
use tiebeam_wire::Role;

use crate::tasks::{CancelTaskError, Tasks};

/// The number of tasks in the longest list. The younger ones are only counted.
const LISTED_MAX: usize = 10_000;

/// The subsystem of background tasks.
pub(crate) struct Background {
    cluster: Cluster,
    tasks: Tasks,
}

/// A request to [`Service::TASKS`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TaskRequest {
    List { name: Option<String> },
    Cancel(Pid),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TaskAnswer {
    Tasks(TaskList),
    Cancelled,
    NotFound,
    StillRunning,
    Forbidden,
}

impl Background {
    pub(crate) fn new(cluster: &Cluster, tasks: &Tasks) -> Self {
        let served = tasks.clone();
        let me = cluster.node();
        gather::serve(cluster, Service::TASKS, move |from, request| {
            // As with actors, an edge controls only its own.
            let tasks = served.clone();
            let may_cancel = from.role == Role::Core || from.node == me;
            async move {
                Ok(match request {
                    TaskRequest::List { name } => TaskAnswer::Tasks(list_here(&tasks, name.as_deref())),
                    TaskRequest::Cancel(_) if !may_cancel => TaskAnswer::Forbidden,
                    TaskRequest::Cancel(pid) => match tasks.cancel(pid).await {
                        Ok(()) => TaskAnswer::Cancelled,
                        Err(CancelTaskError::NotFound(_)) => TaskAnswer::NotFound,
                        Err(CancelTaskError::StillRunning(_)) => TaskAnswer::StillRunning,
                    },
                })
            }
        });

        Self { cluster: cluster.clone(), tasks: tasks.clone() }
    }
}

impl Subsystem for Background {
    fn supervise(&mut self, tree: &Tree) {
        tree.branch(Branch::Foundation).child(self.tasks.child_spec());
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.tasks.measure(scrape);
    }

    fn operations(&self) -> Operations {
        let for_list = self.cluster.clone();
        let for_cancel = self.cluster.clone();
        Operations::default()
            .with(move |_, request| list(for_list.clone(), request))
            .with(move |_, request| cancel(for_cancel.clone(), request))
    }
}

fn list_here(tasks: &Tasks, name: Option<&str>) -> TaskList {
    let mut list = TaskList::default();
    list.tasks.extend(tasks.list().into_iter().filter(|task| name.is_none_or(|name| name == task.name)));
    keep_oldest(&mut list);
    list
}

fn keep_oldest(list: &mut TaskList) {
    list.tasks.sort_by_key(|task| task.started_ms);
    list.omitted += list.tasks.len().saturating_sub(LISTED_MAX) as u64;
    list.tasks.truncate(LISTED_MAX);
}

async fn list(cluster: Cluster, ListTasks { node, name, .. }: ListTasks) -> Result<TaskList, Problem> {
    let members = gather::select(&cluster, node.as_deref())?;
    let requests = members.into_iter().map(|member| (member, TaskRequest::List { name: name.clone() })).collect();
    let mut answers = gather::ask_each(&cluster, Service::TASKS, requests);
    let mut all = TaskList::default();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok((_, TaskAnswer::Tasks(list))) => {
                all.tasks.extend(list.tasks);
                all.omitted += list.omitted;
                keep_oldest(&mut all);
            }
            Ok((member, _)) => return Err(unexpected_answer(&member.name)),
            Err(unanswered) => all.unanswered.push(unanswered),
        }
    }
    all.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(all)
}

async fn cancel(cluster: Cluster, request: CancelTask) -> Result<(), Problem> {
    let pid: Pid = request.pid.parse().map_err(Problem::invalid)?;
    let not_found = || Problem::not_found(CancelTaskError::NotFound(pid));
    let member = cluster.members().into_iter().find(|member| member.node == pid.node).ok_or_else(not_found)?;
    let node = &member.name;
    match gather::ask(&cluster, Service::TASKS, &member, &TaskRequest::Cancel(pid)).await {
        Ok(TaskAnswer::Cancelled) => Ok(()),
        Ok(TaskAnswer::NotFound) => Err(not_found()),
        Ok(TaskAnswer::StillRunning) => Err(Problem::conflict(CancelTaskError::StillRunning(pid))),
        Ok(TaskAnswer::Forbidden) => {
            Err(Problem::forbidden(format!("an edge cancels only its own tasks; hint: ask a core, or {node}")))
        }
        Ok(TaskAnswer::Tasks(_)) => Err(unexpected_answer(node)),
        Err(reason) => Err(Problem::unavailable(format!("node {node} didn't answer: {reason}"))),
    }
}

fn unexpected_answer(node: &str) -> Problem {
    Problem::internal(format!("node {node} answered another request"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These texts are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn requests_and_answers_are_golden() {
        let requests = r#"[{"list":{"name":"a"}},{"cancel":{"node":1,"incarnation":2,"serial":3}}]"#;
        assert_eq!(
            serde_json::to_string(&serde_json::from_str::<[TaskRequest; 2]>(requests).unwrap()).unwrap(),
            requests
        );
        let list = r#"{"tasks":[{"pid":"p","name":"a","node":"n","started_ms":4}],"omitted":5,"unanswered":[]}"#;
        let answers = format!(r#"[{{"tasks":{list}}},"cancelled","not_found","still_running","forbidden"]"#);
        assert_eq!(
            serde_json::to_string(&serde_json::from_str::<[TaskAnswer; 5]>(&answers).unwrap()).unwrap(),
            answers
        );
    }
}
