//! Tests of the loop with simulated providers, in virtual time.

use super::*;
use parking_lot::Mutex;

/// A provider without instances, and its calls with their times in seconds.
#[derive(Debug)]
struct Fake {
    start: Instant,
    calls: Mutex<Vec<(u64, &'static str)>>,
    rejects: bool,
}

impl Fake {
    fn call(&self, name: &'static str) {
        self.calls.lock().push((self.start.elapsed().as_secs(), name));
    }
}

impl Driver for Fake {
    fn kind(&self) -> &'static str {
        "fake"
    }

    fn describe(&self) -> BoxFuture<'_, Result<Option<Group>, DriverError>> {
        self.call("describe");
        Box::pin(async { Ok(Some(Group { max: 9, min: 2, ..Group::default() })) })
    }

    fn set_desired(&self, _desired: u32, _generation: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        self.call("set");
        let error = DriverError::Refused { what: "resize".into(), reason: "quota".into() };
        let result = if self.rejects { Err(error) } else { Ok(()) };
        Box::pin(async { result })
    }

    fn terminate<'a>(&'a self, instance: &'a str, _: u64) -> BoxFuture<'a, Result<(), DriverError>> {
        self.call("terminate");
        let error = DriverError::Refused { what: "terminate".into(), reason: "no".into() };
        let result = if instance == "stuck" { Err(error) } else { Ok(()) };
        Box::pin(async { result })
    }
}

/// Runs a line for this time, and gives an order for three instances at each of `orders`, in
/// seconds. Returns the calls and the reports to the leader.
async fn run(rejects: bool, orders: &[u64], seconds: u64) -> (Vec<(u64, &'static str)>, Vec<GroupReport>) {
    let start = Instant::now();
    let fake = Arc::new(Fake { start, calls: Mutex::default(), rejects });
    let (leader, messages) = LeaderHandle::channel();
    let (sender, receiver) = mpsc::channel(ORDERS_MAX);
    let (_role, leadership) = watch::channel(Leadership { is_ready: true, ..Leadership::default() });
    let line = tokio::spawn(Line::new("gpu".into(), 1, fake.clone(), leader).run(receiver, leadership));
    for second in orders {
        tokio::time::sleep_until(start + Duration::from_secs(*second)).await;
        let ordered = Ordered { order: Order::SetDesired(3), generation: 1, at: Instant::now() };
        sender.send(ordered).await.expect("the line runs");
    }
    tokio::time::sleep_until(start + Duration::from_secs(seconds)).await;
    line.abort();
    let reports = messages.try_iter().filter_map(|message| match message {
        ToLeader::Input(Input::Group { report, .. }) => Some(report),
        _ => None,
    });
    (fake.calls.lock().clone(), reports.collect())
}

#[tokio::test(start_paused = true)]
async fn group_is_read_less_often_while_nothing_changes() {
    let (calls, reports) = run(false, &[95], 99).await;
    let read = |second| (second, "describe");
    assert_eq!(calls, [read(0), read(10), read(30), read(60), read(90), (95, "set"), read(97)]);
    assert!(reports[0].warnings[0].starts_with("the group's own minimum is 2"), "{reports:?}");
}

#[tokio::test(start_paused = true)]
async fn group_is_read_after_a_rejected_order_and_the_second_one_is_reported() {
    let (calls, reports) = run(true, &[1, 6], 9).await;
    assert_eq!(calls, [(0, "describe"), (1, "set"), (6, "set"), (6, "describe")]);
    let refused: Vec<Option<&str>> = reports.iter().map(|report| report.refused.as_deref()).collect();
    assert_eq!(refused, [None, Some("resize: rejected: quota")]);
    // A single rejection, as by a conflict, changes nothing.
    let (calls, reports) = run(true, &[1], 12).await;
    assert_eq!(calls, [(0, "describe"), (1, "set"), (10, "describe")]);
    assert!(reports.iter().all(|report| report.refused.is_none()));
}

#[tokio::test(start_paused = true)]
async fn machine_that_is_not_terminated_does_not_delay_other_orders() {
    let start = Instant::now();
    let fake = Arc::new(Fake { start, calls: Mutex::default(), rejects: false });
    let (leader, messages) = LeaderHandle::channel();
    let (sender, receiver) = mpsc::channel(ORDERS_MAX);
    let (_role, leadership) = watch::channel(Leadership { is_ready: true, ..Leadership::default() });
    let line = tokio::spawn(Line::new("gpu".into(), 1, fake.clone(), leader).run(receiver, leadership));
    tokio::time::sleep(Duration::from_secs(1)).await;
    for order in [Order::Terminate("stuck".into()), Order::Terminate("i-2".into()), Order::SetDesired(3)] {
        let ordered = Ordered { order, generation: 1, at: Instant::now() };
        sender.send(ordered).await.expect("the line runs");
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    line.abort();
    let calls = fake.calls.lock().clone();
    assert_eq!(calls, [(0, "describe"), (1, "terminate"), (1, "terminate"), (1, "set")]);
    let failures = messages.try_iter().filter_map(|message| match message {
        ToLeader::Input(Input::NotTerminated { instance, .. }) => Some(instance),
        ToLeader::Input(Input::Trouble { request, .. }) => Some(request.reason),
        _ => None,
    });
    assert_eq!(failures.collect::<Vec<_>>(), ["stuck"]);
}

/// A provider that carries out orders for another size, but answers too late.
#[derive(Debug, Default)]
struct Late(Mutex<u32>);

impl Driver for Late {
    fn kind(&self) -> &'static str {
        "webhook"
    }

    fn describe(&self) -> BoxFuture<'_, Result<Option<Group>, DriverError>> {
        let desired = *self.0.lock();
        Box::pin(async move { Ok(Some(Group { desired, max: 9, ..Group::default() })) })
    }

    fn set_desired(&self, desired: u32, _generation: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        *self.0.lock() = desired;
        Box::pin(async { Err(DriverError::TimedOut { what: "set_desired".into(), seconds: 10 }) })
    }

    fn terminate<'a>(&'a self, _instance: &'a str, _: u64) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn order_that_was_carried_out_after_its_timeout_is_no_lasting_failure() {
    let (leader, messages) = LeaderHandle::channel();
    let (sender, receiver) = mpsc::channel(ORDERS_MAX);
    let (_role, leadership) = watch::channel(Leadership { is_ready: true, ..Leadership::default() });
    let line = Line::new("gpu".into(), 0, Arc::new(Late::default()), leader);
    let line = tokio::spawn(line.run(receiver, leadership));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let ordered = Ordered { order: Order::SetDesired(3), generation: 1, at: Instant::now() };
    sender.send(ordered).await.expect("the line runs");
    tokio::time::sleep(Duration::from_secs(20)).await;
    line.abort();
    let reports = messages.try_iter().filter_map(|message| match message {
        ToLeader::Input(Input::Group { report, .. }) => Some((report.desired, report.orders_fail)),
        _ => None,
    });
    assert_eq!(reports.last(), Some((3, false)));
}

/// A program that never ends.
#[derive(Debug)]
struct Silent;

impl Driver for Silent {
    fn kind(&self) -> &'static str {
        "exec"
    }

    fn describe(&self) -> BoxFuture<'_, Result<Option<Group>, DriverError>> {
        Box::pin(std::future::pending())
    }

    fn set_desired(&self, _desired: u32, _generation: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        Box::pin(std::future::pending())
    }

    fn terminate<'a>(&'a self, _instance: &'a str, _: u64) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn silent_provider_is_reported_once_while_its_request_runs() {
    let (leader, messages) = LeaderHandle::channel();
    let (_sender, receiver) = mpsc::channel(ORDERS_MAX);
    let (_role, leadership) = watch::channel(Leadership { is_ready: true, ..Leadership::default() });
    let line = Line::new("gpu".into(), 0, Arc::new(Silent), leader);
    let line = tokio::spawn(line.run(receiver, leadership));
    tokio::time::sleep(Duration::from_secs(90)).await;
    line.abort();
    let failures = messages.try_iter().filter_map(|message| match message {
        ToLeader::Input(Input::Trouble { request, .. }) => Some(request),
        _ => None,
    });
    let failures: Vec<_> = failures.map(|f| (f.reason, f.hint, f.ago_ms / 1_000, f.for_ms)).collect();
    let reason = "has not answered `describe`".to_owned();
    assert_eq!(failures, [(reason, silence_hint("exec"), 20, 0)]);
}
