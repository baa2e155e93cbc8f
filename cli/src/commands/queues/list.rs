//! `muster queue list`: one line for each queue.

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::OutputArgs;
use muster_client::output::table::Table;
use muster_client::view;
use muster_documents::{QueueDoc, QueuesDoc};
use muster_proto::api::ListRequest;

/// Lists the queues.
///
/// USE is the part of the cluster that the queue uses now. JOBS is the number of jobs that have not ended,
/// and PENDING that of those that have not started. The other columns count tasks: WAITING for other tasks,
/// READY to start, HELD and RUNNING.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster queue list")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        view::print(
            global,
            self.output,
            async |api| api.list_queues(ListRequest {}).await,
            |doc: &QueuesDoc| table(&doc.queues),
        )
        .await
    }
}

fn table(queues: &[QueueDoc]) -> String {
    let mut table = Table::new(&[
        "QUEUE",
        "=NAMESPACE",
        ">WEIGHT",
        ">USE",
        ">JOBS",
        ">PENDING",
        ">WAITING",
        ">READY",
        ">HELD",
        ">RUNNING",
    ]);
    for queue in queues {
        let tasks = &queue.tasks;
        let numbers = [queue.jobs, queue.pending, tasks.waiting, tasks.ready, tasks.held, tasks.live()];
        let share = format!("{:.0} %", queue.share * 100.0);
        let names = [queue.name.clone(), queue.namespace.clone(), queue.weight.max(1).to_string(), share];
        table.row(names.into_iter().chain(numbers.map(|n| n.to_string())));
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::CountsDoc;

    #[test]
    fn queue_table_counts_starting_and_stopping_as_running() {
        let tasks = CountsDoc {
            waiting: 1,
            ready: 2,
            held: 3,
            starting: 4,
            running: 5,
            stopping: 6,
            ..CountsDoc::default()
        };
        let namespace = "vision".into();
        let name = "default".into();
        let queue =
            QueueDoc { name, namespace, jobs: 7, pending: 6, tasks, share: 0.25, ..QueueDoc::default() };
        let expected = "\
            QUEUE    NAMESPACE  WEIGHT   USE  JOBS  PENDING  WAITING  READY  HELD  RUNNING\n\
            default  vision          1  25 %     7        6        1      2     3       15\n";
        assert_eq!(table(&[queue]), expected);
    }
}
