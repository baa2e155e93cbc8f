//! Golden samples of the ledger: accounts, meters and tabs.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::cost::accounting::{
    Account, AccountKey, Amount, Amounts, Class, EmptyPart, JobBooks, Meter, Spell, Tab, Totals,
};
use muster_model::cost::month::Month;
use muster_model::time::Tick;
use std::collections::BTreeMap;

/// Eight amounts with consecutive numbers from `first`.
fn amounts(first: u128) -> Amounts {
    let mut amounts = Amounts::default();
    for class in Class::ALL {
        let number = first + class as u128;
        amounts.add(class, Amount { time: number, money: 1_000 + number });
    }
    amounts
}

pub fn totals() -> Totals {
    Totals {
        at: Tick(301),
        units: 302,
        rate: 303,
        capacity: Amount { time: 304, money: 305 },
        booked: amounts(310),
        dropped: amounts(320),
        last_account: 306,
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
    Account { key, amounts: amounts(330) }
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
    }
}

pub fn tab() -> Tab {
    let spell = Spell {
        class: Class::Restarting,
        units: 351,
        since: Tick(352),
        spent: 353,
        looked: Tick(354),
        open: vec![(Month(202_611), Amount { time: 355, money: 356 })],
    };
    Tab { spells: vec![spell], idle: Some(stamp(357)) }
}

pub fn job_books() -> JobBooks {
    JobBooks { amounts: amounts(360), forecast: Some(370) }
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
    golden.finish();
}
