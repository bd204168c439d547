//! The dashboard's pages of backups and their jobs.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::operations::{CreateBackup, ListBackupJobs, ListBackups, RestoreBackup, VerifyBackup};
use tiebeam_api::problems::Area;
use tiebeam_api::{BackupJobStatus, BackupJobView, BackupView};
use tiebeam_dashboard::elements::{Tone, choice, duration, empty, grouped, pager, size, state, tabs, time};
use tiebeam_dashboard::{Actions, Address, Context, Done, Fields, Group, Page, PageError, Pages, View, link, resource};

/// The number of backups on a page.
const PAGE_BACKUPS: u32 = 20;

pub(crate) fn pages() -> Pages {
    Pages::from_iter([
        Page::new("backups", Access::VIEWER, |context, at| backups(context, at).map(Ok).boxed())
            .on_submit(Access::ADMINISTRATOR, |context, at, fields| change(context, at, fields).boxed())
            .in_navigation(Group::Tools, "Backups", None),
        Page::new("backup-jobs", Access::VIEWER, |context, _| jobs(context).boxed()),
    ])
    .with_notices(&[("backup-job-started", "The job has started.")])
    .with_problem_link("job", |_| Some(link("backups", &[])))
}

/// Begins one of the two pages, which share an entry in the navigation.
async fn tab(context: &Context, title: &str) -> View {
    let problems = resource::problems_where(context, |problem| problem.area == Area::Backups).await;
    let links = tabs(&[("backups", "Backups"), ("backup-jobs", "Backup jobs")], title);
    View::new("backups", title).part("tabs", links).part("problems", problems)
}

async fn backups(context: &Context, address: &Address) -> View {
    // Each update would read the repository again, and S3 charges for requests.
    let view = tab(context, "Backups").await.without_live_updates();
    let before = address.get("before");
    let backups = match context.ask(ListBackups::new().before(before).limit(PAGE_BACKUPS)).await {
        Ok(backups) => backups,
        Err(error) => return view.part("backups", empty("The backups can't be listed", error.to_string())),
    };

    let mut actions = Actions::new(context, "backups");
    let create = html! { (choice("Send", "send", &["changes", "everything"], "")) button.main { "Start the backup" } };
    actions.offer::<CreateBackup>("create", "Back up now", create);

    let last = backups.last().filter(|_| backups.len() == PAGE_BACKUPS as usize);
    let table = html! {
        @if backups.is_empty() { (empty("No backups", html! { code { "tiebeam backup create" } " makes one." })) } @else {
            div.scroll { table {
                thead { tr { th { "Backup" } th { "Contains" } th.n { "Size" } th.n { "Sent" } th {} } }
                tbody { @for backup in &backups { (backup_row(context, backup)) } }
            } }
        }
        (pager(before.map(|_| link("backups", &[])), last.map(|last| link("backups", &[("before", &last.id)]))))
    };
    view.part("actions", actions.render()).part("backups", table)
}

fn backup_row(context: &Context, backup: &BackupView) -> Html {
    let mut actions = Actions::new(context, link("backups", &[("id", &backup.id)]));
    let verify = html! { p { "Reads and checks every byte." } button.main { "Verify this backup" } };
    actions.offer::<VerifyBackup>("verify", "Verify", verify);

    let restore = html! {
        label { "Topic in the backup" input name="topic" required; }
        label { "New name, if any" input name="target"; }
        button.main { "Restore this topic" }
    };
    actions.offer::<RestoreBackup>("restore", "Restore a topic", restore);

    let counts: Vec<_> = backup.counts.iter().map(|(noun, count)| format!("{noun}: {}", grouped(*count))).collect();
    html! {
        tr {
            td { (backup.id) div.soft { (time(backup.started_ms)) } }
            @if backup.error.is_empty() {
                td { (counts.join(", ")) @if !backup.is_own { div.soft { "of another cluster" } } }
                td.n { (size(backup.bytes)) }
                td.n { (size(backup.sent_bytes)) }
                td { (actions.render()) }
            } @else { td colspan="4" { (state(Tone::Bad, "unreadable")) " " (backup.error) } }
        }
    }
}

async fn jobs(context: &Context) -> Result<View, PageError> {
    let jobs = context.ask(ListBackupJobs::new()).await?;
    let table = html! {
        @if jobs.is_empty() { (empty("No jobs", "Backups, verifications and restores appear here.")) } @else {
            div.scroll { table {
                thead { tr { th { "Job" } th { "Backup" } th { "Status" } th { "Node" } th { "Started" } th.n { "Took" } th.n { "Data" } } }
                tbody { @for job in &jobs { (job_row(job)) } }
            } }
        }
    };
    Ok(tab(context, "Backup jobs").await.part("jobs", table))
}

fn job_row(job: &BackupJobView) -> Html {
    let (tone, details) = match job.status {
        BackupJobStatus::Running => (Tone::Busy, &job.activity),
        BackupJobStatus::Succeeded => (Tone::Good, &job.warning),
        _ => (Tone::Bad, &job.error),
    };
    html! {
        tr data-key=(job.id) {
            td { (job.kind) }
            td { (job.backup) }
            td { (state(tone, &job.status.to_string())) div.soft { (details) } }
            td { (job.node) }
            td { (time(job.started_ms)) }
            td.n { @if job.finished_ms > 0 { (duration(job.finished_ms - job.started_ms)) } }
            td.n { (size(job.bytes)) @if job.total_bytes > job.bytes { " of " (size(job.total_bytes)) } }
        }
    }
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    match address.require("do")? {
        "create" => context.run(CreateBackup::new().full(fields.get("send") == "everything")).await?,
        "verify" => context.run(VerifyBackup::new(address.require("id")?)).await?,
        "restore" => {
            let restore = RestoreBackup::new(address.require("id")?).topic(fields.require("topic")?);
            context.run(restore.target(fields.text("target"))).await?
        }
        other => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(link("backup-jobs", &[]), "backup-job-started"))
}
