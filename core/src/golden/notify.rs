//! Golden samples of notifications and approvals.

use super::basic::stamp;
use crate::command::Command;
use crate::model::access::{Grant, Role};
use crate::model::approval::Gate;
use crate::model::ids::{JobId, TaskNo};
use crate::model::notify::{
    Delivery, FailedTry, JobEvent, JobEventKind, Message, NotifyChange, NotifyHead, NotifyKey, NotifyRow,
    Receiver, Subscribed, Subscriber, Subscription,
};
use crate::model::time::Tick;
use muster_golden::variants;

fn text(text: &str) -> String {
    text.to_owned()
}

pub fn command() -> Command {
    Command::ChangeNotify { request: None, change: Box::new(NotifyChange::Look) }
}

fn subscription() -> Subscription {
    Subscription {
        receiver: Receiver::Email(text("ada@example.org")),
        events: JobEventKind::ALL.into(),
        waiting_long_ms: 1_501,
        grants: vec![Grant::everywhere(Role::Operator)],
    }
}

fn event() -> JobEvent {
    JobEvent {
        number: 1_502,
        at: stamp(1_503),
        kind: JobEventKind::Failed,
        queue: text("night"),
        job: Some(JobId(1_505)),
        name: text("digits"),
        user: text("ada"),
        task: Some((TaskNo(2), text("fit"))),
        exit_code: Some(3),
        text: text("it failed"),
    }
}

fn receivers() -> Vec<(&'static str, Receiver)> {
    let samples = [
        Receiver::Webhook(text("https://h.example/a")),
        Receiver::Slack(text("https://h.example/b")),
        Receiver::Email(text("ada@example.org")),
        Receiver::Program(text("kafka")),
    ];
    variants!(Receiver { Webhook, Slack, Email, Program }, samples)
}

fn changes() -> Vec<(&'static str, NotifyChange)> {
    let failed = Some(FailedTry { delivery: 1_506, error: text("refused"), is_final: true });
    let samples = [
        NotifyChange::Subscribe {
            of: Subscriber::User(text("ada")),
            name: text("mine"),
            new: Some(subscription()),
        },
        NotifyChange::Tried { delivered: vec![1_507], failed },
        NotifyChange::Retry { deliveries: vec![1_508] },
        NotifyChange::Look,
        NotifyChange::Answer {
            job: JobId(1_509),
            task: TaskNo(2),
            asked: Some(1_510),
            approves: true,
            comment: text("fine"),
        },
    ];
    variants!(NotifyChange { Subscribe, Tried, Retry, Look, Answer }, samples)
}

fn keys() -> Vec<(&'static str, NotifyKey)> {
    let samples = [
        NotifyKey::Head,
        NotifyKey::Subscription(Subscriber::Queue(text("night")), text("team")),
        NotifyKey::Waiting(1_511),
        NotifyKey::Failed(1_512),
        NotifyKey::Due(JobId(1_513)),
        NotifyKey::Gate(JobId(1_514), TaskNo(2)),
    ];
    variants!(NotifyKey { Head, Subscription, Waiting, Failed, Due, Gate }, samples)
}

fn rows() -> Vec<(&'static str, NotifyRow)> {
    let delivery = Delivery {
        receiver: Receiver::Program(text("kafka")),
        message: Message::Event { event: Box::new(event()), has_link: true },
        queued: stamp(1_515),
        tries: 4,
        error: text("refused"),
    };
    let samples = [
        NotifyRow::Head(NotifyHead {
            last_event: 1_517,
            last_delivery: 1_518,
            delivered: 1_519,
            failed: 1_520,
        }),
        NotifyRow::Subscription(Subscribed {
            subscription: subscription(),
            by: text("ada"),
            since: stamp(1_521),
        }),
        NotifyRow::Delivery(delivery),
        NotifyRow::Due(Tick(1_523)),
        NotifyRow::Gate(Gate { asked: 1_524, since: stamp(1_525), is_approved: true }),
    ];
    variants!(NotifyRow { Head, Subscription, Delivery, Due, Gate }, samples)
}

#[test]
fn notify_encoding_is_stable() {
    let mut golden = super::open("notify");
    golden.variants("receiver", &receivers());
    golden.variants("change", &changes());
    golden.variants("key", &keys());
    golden.variants("row", &rows());
    golden.finish();
}
