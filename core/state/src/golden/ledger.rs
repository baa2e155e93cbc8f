//! Golden samples of the ledger: accounts, meters and tabs.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::cost::accounting::{
    Account, AccountKey, Amount, Amounts, Class, CpuMeter, EmptyPart, JobBooks, Meter, SavedWork, Spell, Tab,
    Totals,
};
use muster_model::cost::month::Month;
use muster_model::cost::record::{
    AttemptSize, MonthBooks, QueueBooks, RecordFacts, RecordNews, RecordedCost, WaitingRecord, WrittenRecord,
};
use muster_model::time::Tick;
use std::collections::BTreeMap;

/// Eight amounts with consecutive numbers from `first`.
fn amounts(first: u128) -> Amounts {
    let mut amounts = Amounts::default();
    for class in Class::ALL {
        let number = first + class as u128;
        amounts.add(class, Amount { time: number, money: 1_000 + number, unpriced: 0 });
    }
    amounts
}

pub fn totals() -> Totals {
    Totals {
        at: Tick(301),
        units: 302,
        rate: 303,
        capacity: Amount { time: 304, money: 305, unpriced: 0 },
        booked: amounts(310),
        dropped: amounts(320),
        last_account: 306,
        unpriced: 0,
        checked: 0,
        useful_peak: Amount::default(),
    }
}

pub fn account() -> Account {
    let key = AccountKey {
        month: Month(202_612),
        pool: "spot".to_owned(),
        queue: "research".to_owned(),
        user: "ada".to_owned(),
        labels: BTreeMap::from([("team".to_owned(), "vision".to_owned())]),
    };
    Account {
        key,
        amounts: amounts(330),
        cpus: None,
        boot_ms: 0,
        move_gpu_ms: 0,
        gpu_joules: 0,
        kept_by: None,
    }
}

pub fn meter() -> Meter {
    Meter {
        at: Tick(341),
        pool: "owned".to_owned(),
        gpus: true,
        units: 342,
        held: 343,
        sick: 344,
        ill: vec![345, 346],
        rate: 347,
        spent: 348,
        unpriced: 0,
        cpus: None,
        spare: None,
    }
}

pub fn tab() -> Tab {
    let spell = Spell {
        class: Class::Restarting,
        units: 351,
        since: Tick(352),
        spent: 353,
        looked: Tick(354),
        open: vec![(Month(202_611), Amount { time: 355, money: 356, unpriced: 0 })],
    };
    Tab { spells: vec![spell], idle: Some(stamp(357)), ..Tab::default() }
}

pub fn job_books() -> JobBooks {
    JobBooks { amounts: amounts(360), forecast: Some(370), cpus: None, months: Vec::new(), move_gpu_ms: 0 }
}

fn month_books() -> MonthBooks {
    MonthBooks {
        month: account().key.month,
        pool: "spot".to_owned(),
        amounts: amounts(400),
        cpus: amounts(410).total(),
        former_queues: Vec::new(),
        gpu_joules: 0,
    }
}

pub fn waiting_record() -> WaitingRecord {
    let wall = muster_model::time::Wall;
    let facts = RecordFacts {
        name: "train".to_owned(),
        user: "ada".to_owned(),
        queue: "research".to_owned(),
        namespace: "vision".to_owned(),
        priority: 42,
        labels: account().key.labels,
        submitted: wall(421),
        started: Some(wall(422)),
        ended: Some(wall(423)),
        state: muster_model::jobs::job::JobState::Failed,
        exit_code: Some(3),
        failure: Some(muster_model::jobs::attempt::Cause::Exit(3)),
        indices: 424,
        size: AttemptSize { gpu_milli: 425, cpu_milli: 426, memory: 427, workers: 428 },
        months: vec![month_books()],
        is_partial: true,
    };
    WaitingRecord { since: Tick(429), revision: 430, facts: Some(Box::new(facts)), is_booked: false }
}

pub fn written_records() -> RecordNews {
    RecordNews::Written(vec![WrittenRecord { job: muster_model::ids::JobId(431), revision: 432 }])
}

fn found_records() -> RecordNews {
    let MonthBooks { amounts, cpus, .. } = month_books();
    let job = Some(muster_model::ids::JobId(433));
    RecordNews::Found(vec![RecordedCost { job, account: account().key, amounts, cpus, gpu_joules: 0 }])
}

pub fn empty_part() -> EmptyPart {
    EmptyPart { units: 371, from: Tick(372), to: Tick(373) }
}

#[test]
fn ledger_encoding_is_stable() {
    let mut golden = super::open("ledger");
    let classes = every_variant(Class::ALL);
    golden.variants("class", &classes);
    golden.value("totals", &totals());
    golden.value("account", &account());
    golden.value("meter", &meter());
    golden.value("tab", &tab());
    golden.value("job_books", &job_books());
    golden.value("empty_part", &empty_part());
    let cpus = Some(Amount { time: 381, money: 382, unpriced: 383 });
    golden.value("account_with_cpus", &Account { cpus, boot_ms: 384, ..account() });
    golden.value("account_with_moves", &Account { move_gpu_ms: 385, ..account() });
    golden.value("job_books_with_moves", &JobBooks { move_gpu_ms: 386, ..job_books() });
    golden.value("job_books_with_cpus", &JobBooks { cpus, ..job_books() });
    golden.value("unpriced_totals", &Totals { unpriced: 385, checked: 386, ..totals() });
    let cpus = Some(CpuMeter { milli: 387, since: Tick(388) });
    let spare = Some(muster_model::cost::accounting::SpareUse {
        token: muster_model::ids::Token(1),
        job: muster_model::ids::JobId(2),
        gpu_milli: 3,
        cpu_milli: 4,
    });
    golden.value("spare_meter", &Meter { spare, ..meter() });
    golden.value("unpriced_meter", &Meter { unpriced: 389, cpus, ..meter() });
    let amount = Amount { time: 391, money: 392, unpriced: 393 };
    let saved = vec![SavedWork { account: 394, amount }];
    golden.value("totals_with_peak", &Totals { useful_peak: amount, ..totals() });
    let memory = crate::jobs::job::indices::Memory { saved: saved.clone(), ..Default::default() };
    golden.value("memory_with_saved_work", &memory);
    golden.value("tab_with_saved_work", &Tab { saved, ..tab() });
    golden.value("job_books_with_months", &JobBooks { months: vec![month_books()], ..job_books() });
    let former_queues = vec![QueueBooks { queue: "short".to_owned(), amount, cpus: amounts(440).total() }];
    let months = vec![MonthBooks { former_queues, ..month_books() }];
    golden.value("job_books_with_queues", &JobBooks { months, ..job_books() });
    golden.value("account_with_energy", &Account { gpu_joules: 441, ..account() });
    let kept_by = || Some("vision".to_owned());
    golden.value("kept_account", &Account { kept_by: kept_by(), ..account() });
    golden.value("kept_job", &crate::rows::JobRow { kept_by: kept_by(), ..super::job_row::job_row() });
    let archived = super::job_row::archived_job();
    golden.value(
        "kept_archived_job",
        &crate::jobs::archived_job::ArchivedJob { kept_by: kept_by(), ..archived },
    );
    golden.value("tab_with_energy", &Tab { gpu_joules: 442, ..tab() });
    let months = vec![MonthBooks { gpu_joules: 443, ..month_books() }];
    golden.value("job_books_with_energy", &JobBooks { months, ..job_books() });
    let found = RecordNews::Found(vec![RecordedCost { gpu_joules: 444, ..RecordedCost::default() }]);
    golden.value("found_energy", &muster_model::command::Command::NoteRecords(found));
    golden.value("records_key", &muster_model::command::Command::NoteRecords(RecordNews::Key([7; 32])));
    let booked = WaitingRecord { is_booked: true, ..waiting_record() };
    golden.value("booked_record", &crate::Row::WaitingRecord(booked));
    let rows = vec![(
        muster_model::row_key::Key::Spent(muster_model::ids::JobId(445)),
        crate::Row::Spent(Box::new(job_books())),
    )];
    let attempts = vec![super::attempt::history()];
    golden.value("recorded_job", &crate::RecordedJob { namespace: "vision".to_owned(), rows, attempts });
    golden.value("found_records", &muster_model::command::Command::NoteRecords(found_records()));
    golden.finish();
}
