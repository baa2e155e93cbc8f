//! Golden samples of instructions to workers. They are sent, but never stored.

use super::basic::{blob, index_ref};
use super::{checkpoint, device, notice, task_common};
use muster_format::Writer;
use muster_golden::{Codec, every_variant};
use muster_model::artifacts::artifact::InputOrder;
use muster_model::ids::Token;
use muster_model::jobs::batch_change::Reach;
use muster_model::training::last_save::GraceLimit;
use muster_model::workers::instruction::{
    DeviceOrder, GangHost, GangOrder, Instruction, LaunchOrder, ResumeOrder, StartOrder,
};

fn launch_order() -> LaunchOrder {
    LaunchOrder {
        job_name: "train".to_owned(),
        task_name: "fit".to_owned(),
        queue: "research".to_owned(),
        index: Some(1_101),
        shell: Some("python train.py".to_owned()),
        argv: vec!["python".to_owned(), "eval.py".to_owned()],
        env: vec![("LR".to_owned(), "0.1".to_owned())],
        cpu_milli: 1_102,
        memory: 1_103,
        disk: 1_104,
        workdir: Some(blob(5)),
        inputs: vec![InputOrder {
            name: "data".to_owned(),
            from_array: true,
            manifests: vec![(1_105, blob(6))],
            element: None,
        }],
        outputs: vec![("model".to_owned(), "out/model.bin".to_owned())],
        restart_count: 1_106,
        resume: Some(ResumeOrder {
            step: 1_107,
            token: Token(1_108),
            rank: 1_109,
            part: checkpoint::part(0xa4),
            parts: Vec::new(),
            origin: None,
            doubt: None,
            totals: None,
            origin_index: None,
        }),
        checkpoint: task_common::checkpoint_spec(),
        signal: 12,
        grace_ms: 1_110,
        gang: Some(std::sync::Arc::new(GangOrder {
            hosts: vec![GangHost { address: "10.0.0.1".to_owned(), slots: 1_111 }],
            port: 20_003,
            ..GangOrder::default()
        })),
        ..LaunchOrder::default()
    }
}

fn start_order() -> StartOrder {
    StartOrder {
        at: index_ref(),
        number: 1_121,
        token: Token(1_122),
        term: 1_123,
        heartbeat: 1_124,
        rank: 1_125,
        devices: vec![DeviceOrder { uuid: "GPU-1".to_owned(), milli: 500, memory: 1_126 }],
        launch: launch_order(),
    }
}

fn instructions() -> Vec<(String, Instruction)> {
    let mut samples = vec![
        Instruction::Start(Box::new(start_order())),
        Instruction::Stop { token: Token(1_131), signal: 15, grace_ms: 1_132, within_ms: Some(1_133) },
        Instruction::Kill { token: Token(1_134) },
        Instruction::Settled { tokens: vec![Token(1_135)] },
        Instruction::Heard { tokens: vec![Token(1_136)] },
        Instruction::EventsSettled { seq: 1_137 },
        Instruction::NoticeHeard,
        Instruction::Notice(notice::notice()),
        Instruction::Probe { uuids: vec!["GPU-2".to_owned()] },
        Instruction::Renewed { seq: 1_138, term: 1_139 },
        Instruction::Drill(device::event()),
        Instruction::StopNow { token: Token(1_142), signal: 15, grace_ms: 1_143, within_ms: Some(1_144) },
        Instruction::Signal { token: Token(1_145), signal: 10, number: 1_146 },
        Instruction::PrepareAll {
            orders: vec![muster_model::workers::instruction::PrepareOrder {
                job: muster_model::ids::JobId(1_904),
                trees: Vec::new(),
                container: None,
                namespace: "vision".to_owned(),
                next: Some(Box::new(muster_model::workers::instruction::NextAttempt {
                    at: start_order().at,
                    rank: Some(0),
                    ranks: 1_905,
                    launch: start_order().launch,
                })),
            }],
        },
        Instruction::AcceptCopies,
        Instruction::StoreResults { token: Token(1_189) },
        Instruction::Peers { token: Token(1_197), table: std::sync::Arc::default() },
        Instruction::Proceed { token: Token(1_198) },
        Instruction::Repair(Box::new(super::worker::repair_order())),
        Instruction::SignalPart { token: Token(1_191), signal: 10, number: 1_192, reach: Reach::Script },
        Instruction::TimeLimit { token: Token(1_193), timeout_ms: Some(1_194) },
        Instruction::SaveStacks { token: Token(1_190) },
        Instruction::ExtendDrain { token: Token(1_195), drain_ms: 1_196 },
        Instruction::LimitStoring { token: Token(1_197), keeps_outputs: true },
        Instruction::LimitGrace { token: Token(1_910), within_ms: 1_911, limit: GraceLimit::MaxGrace },
        Instruction::GiveUpSave { token: Token(1_912) },
        Instruction::AwaitSave { token: Token(1_198) },
        Instruction::DiscardResults { token: Token(1_199) },
        Instruction::ResultsAnswer { token: Token(1_188), answer: checkpoint::results_answer() },
    ];
    let verdicts = checkpoint::verdicts().into_iter();
    samples.extend(verdicts.map(|(_, verdict)| Instruction::Checkpoint {
        token: Token(1_140),
        step: 1_141,
        verdict,
        revision: 0,
    }));
    every_variant(samples)
}

#[test]
fn instruction_encoding_is_stable() {
    let mut golden = super::open("instruction");
    golden.variants("instruction", &instructions());
    // The positional form of a start is only read.
    let positional = Codec::<Instruction> {
        encode: |it| Writer::append(Vec::new(), it),
        decode: |bytes| postcard::from_bytes(bytes).map_err(|error| error.to_string()),
    };
    golden.readable("instruction.Start", &Instruction::Start(Box::new(start_order())), &positional);
    golden.finish();
}
