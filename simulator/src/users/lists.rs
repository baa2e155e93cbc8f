//! Arrays from data. The length of a list depends on the attempt that wrote it, so a rerun changes it.

use crate::rng::Rng;
use muster_model::ids::Token;
use muster_model::jobs::job_spec::{JobSpec, JsonText, NeedWhen, TriggerRule};
use muster_model::search::table::{ITEM, Items, Origin, Table};

pub(crate) fn length(token: Token) -> usize {
    (token.0 % 5) as usize
}

/// The list in the output of an attempt.
pub(crate) fn items(token: Token) -> Box<Items> {
    let values = (0..length(token)).map(|n| JsonText(n.to_string().into())).collect();
    Box::new(Items { values, ..Items::default() })
}

/// Lets some tasks that need the success of a single index fan out by its list.
pub(crate) fn with_lists(seed: u64, mut job: JobSpec) -> JobSpec {
    let mut rng = Rng::new(seed, "lists");
    for no in 0..job.tasks.len() {
        let task = &job.tasks[no];
        let mut parents =
            task.needs.iter().filter(|need| need.when == NeedWhen::Unsaid).map(|need| need.task);
        let Some(from) = parents.find(|it| job.tasks[it.0 as usize].array().is_none()) else { continue };
        if job.common(task).rule == TriggerRule::AllSuccess && task.when().is_none() && rng.chance(600) {
            let origin = Origin::Data { task: from, output: "out".to_owned(), contents: Vec::new() };
            let array = Table { names: vec![ITEM.to_owned()], rows: Vec::new(), origin }
                .into_array(1, task.max_running());
            job.tasks[no].extra.get_or_insert_default().array = Some(array);
        }
    }
    job
}
