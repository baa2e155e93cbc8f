//! Descriptions of the verbs that the program `muster-bench` runs. Its own help and `muster bench
//! --help` print them.

pub const AUTOSCALE: &str =
    "Cost and waiting time of published task traces with Muster's autoscaling and with other autoscalers";
pub const DECIDE: &str = "Duration of one autoscaling decision for 10,000 waiting tasks and 50 pools";
pub const SCALE_IN: &str =
    "Lost work when 1,000 machines are removed while tasks run and save checkpoints on them";
pub const REPLAY: &str =
    "Published traces of GPU tasks and spot instances, or the backup of a cluster with another policy";
pub const GAVEL: &str = "Mean completion time of the jobs of Gavel on three GPU models, with time slices";
pub const SHOCKWAVE: &str = "Completion time and fairness of the jobs of Shockwave, with time slices";
pub const MOVES: &str =
    "Waits of the tasks of Alibaba's trace on a nearly full cluster, with and without moves";
pub const SHARE: &str = "Shares of three busy queues with weights, and the time to get a quota back";
pub const BACKLOG: &str = "Duration of a scheduling cycle with a million waiting tasks in 1,000 queues";
pub const FAULTS: &str = "Simulated effective time of a large training under published faults of GPU servers";
pub const SEARCH: &str = "Work and hits of rules that stop trials early, on published learning curves";
