//! Golden samples of job specifications, in the log and on disk.

use super::basic::blob;
use super::budget::budget;
use super::task_common::task_common;
use muster_golden::{Codec, every_variant};
use muster_model::artifacts::shipped_code::{GitCommit, ShippedCode};
use muster_model::ids::TaskNo;
use muster_model::jobs::array_spec::{ArraySpec, Axis, IndexRange, Indices};
use muster_model::jobs::batch::Batch;
use muster_model::jobs::job_spec::{
    InputSpec, JobSpec, JsonText, Need, NeedWhen, OutputSpec, Run, TaskCommon, TaskExtra, TaskSpec,
};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::search::table::{Origin, Search, Table};
use muster_model::training::components::Component;
use std::collections::BTreeMap;

fn indices() -> Vec<(String, Indices)> {
    let search = Search { metric: "f1".into(), is_max: true, stops_from: Some(2), sampler: Some(TaskNo(3)) };
    let table = Table {
        names: vec!["a".into()],
        rows: vec![vec![JsonText("1".into())]],
        origin: Origin::Search(search),
    };
    let axes = vec![Axis {
        name: "lr".to_owned(),
        values: vec![JsonText("0.1".into()), JsonText("\"auto\"".into())],
    }];
    every_variant([
        Indices::Ranges(vec![IndexRange { first: 10, count: 3, step: 2 }]),
        Indices::Matrix(axes),
        Indices::Table(Box::new(table)),
    ])
}

fn runs() -> Vec<(String, Run)> {
    let samples =
        [Run::Shell("python train.py".into()), Run::Exec(["python", "eval.py"].into_iter().collect())];
    every_variant(samples)
}

fn task(name: &str, run: Run, needs: Vec<Need>, common: u32, extra: Option<TaskExtra>) -> TaskSpec {
    TaskSpec { name: name.into(), run, needs: needs.into(), common, extra: extra.map(Box::new) }
}

/// Two tasks: a simple one, and an array that needs it.
pub fn job_spec() -> JobSpec {
    let extra = TaskExtra {
        array: Some(ArraySpec {
            count: 3,
            indices: Indices::Ranges(vec![IndexRange { first: 10, count: 3, step: 2 }]),
            max_running: Some(2),
        }),
        inputs: vec![InputSpec {
            name: "data".into(),
            task: TaskNo(0),
            output: "train".into(),
            is_best: false,
            is_items: false,
            is_own: false,
        }],
        outputs: vec![OutputSpec { name: "model".into(), path: "out/model.bin".into(), is_per_rank: false }],
        when: Some("params.lr > 0".into()),
    };
    let need = Need { task: TaskNo(0), when: NeedWhen::Finished };
    let [(_, shell), (_, exec)]: [_; 2] = runs().try_into().expect("two ways to run");
    JobSpec {
        name: "train".to_owned(),
        queue: "research".to_owned(),
        priority: 7,
        labels: BTreeMap::from([("team".to_owned(), "vision".to_owned())]),
        env: BTreeMap::from([("SEED".to_owned(), "1".to_owned())]),
        workdir: Some(blob(4)),
        params: BTreeMap::from([("lr".to_owned(), JsonText("0.5".into()))]),
        compat_slurm: true,

        budget: Some(budget()),
        commons: vec![TaskCommon::default(), task_common()],
        tasks: vec![
            task("prepare", exec, Vec::new(), 0, None),
            task("fit", shell, vec![need], 1, Some(extra)),
        ],
        ..JobSpec::default()
    }
}

#[test]
fn job_spec_encoding_is_stable() {
    let mut golden = super::open("job_spec");
    golden.variants("indices", &indices());
    let contents = vec![muster_model::artifacts::cache_key::Digest([5; 16])];
    for (name, origin) in [
        ("from_data", Origin::Data { task: TaskNo(4), output: "b".into(), contents }),
        ("sampler", Origin::Sampler { search: TaskNo(6), settings: "c".into() }),
    ] {
        golden.value(name, &Indices::Table(Box::new(Table { names: Vec::new(), rows: Vec::new(), origin })));
    }
    golden.variants("run", &runs());
    let whens =
        [NeedWhen::Unsaid, NeedWhen::Succeeded, NeedWhen::Failed, NeedWhen::Finished, NeedWhen::Skipped];
    golden.variants("when", &every_variant(whens));
    golden.value("job_spec", &job_spec());
    let code = ShippedCode {
        hash: Some(blob(5)),
        commit: GitCommit::new(&"c0".repeat(20), true),
        uses_gitignore: true,
        first_workdir: Some(blob(6)),
    };
    golden.value("with_imposed_priority", &JobSpec { has_imposed_priority: true, ..job_spec() });
    golden.value("with_code", &JobSpec { code: Some(Box::new(code)), ..job_spec() });
    let component = Component {
        line: Some(4),
        name: Some("judge".to_owned()),
        ntasks: Some(6),
        ntasks_per_node: Some(3),
        cpus_per_task: Some(2),
        spreads: true,
        exclusive: true,
        partition: Some("cpu".to_owned()),
        constraint: Some("fast".to_owned()),
        ..Component::default()
    };
    let batch = Some(Box::new(Batch { components: vec![component], ..Batch::default() }));
    golden.value("with_components", &JobSpec { batch, ..job_spec() });
    // With version byte and compression, as in the log.
    let stored = Codec::<JobSpec> {
        encode: |spec| SpecBytes::encode(spec).0,
        decode: |bytes| SpecBytes(bytes.to_vec()).decode().map_err(|error| error.to_string()),
    };
    golden.readable("stored", &job_spec(), &stored);
    golden.finish();
}
