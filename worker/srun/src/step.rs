//! One call of `srun`, from its arguments to its exit code.

use crate::components::{self, PartRequest};
use crate::mpi::{self, Start};
use crate::nodes::{Guest, Nodes};
use crate::place::{BROADCAST, REPEATED};
use crate::plan::{self, PartPlan};
use crate::pmi::{Pmi, SOCKET_VARIABLE};
use crate::pmix::{self, FOR_SERVER};
use crate::processes::{Event, Part, Processes, take_signals};
use crate::slots::{Seat, Slots, overlapping};
use crate::streams::{Reader, Source, Streams, copy_input};
use crate::variables::{Step, WholeStep, with_caller};
use crate::{Env, STEP_VARIABLE, own_env, rendezvous, say, thread};
use muster_isolation::guest::protocol::{Open, Variables};
use muster_isolation::guest::terminal;
use muster_job_file::SpecError;
use muster_job_file::slurm::srun::{StepOptions, answer};
use muster_job_file::slurm::step_parts;
use muster_model::jobs::slurm::{JOB_VARIABLE, compress};
use nix::sys::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// Time after which `srun` says that it waits for other steps.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time in which `mpirun` must have reached all workers of a step.
const SERVING_WITHIN: Duration = Duration::from_secs(120);
/// Variables with the default of an option.
const PRESETS: &[(&str, &str)] = &[
    ("SLURM_LABELIO", "label"),
    ("SLURM_UNBUFFEREDIO", "unbuffered"),
    ("SLURM_OVERLAP", "overlap"),
    ("SLURM_OVERCOMMIT", "overcommit"),
    ("SLURM_GPU_BIND", "gpu-bind"),
    ("SLURM_TASK_PROLOG", "task-prolog"),
    ("SLURM_TASK_EPILOG", "task-epilog"),
    ("SLURM_EXACT", "exact"),
    ("SLURM_WAIT", "wait"),
    ("SRUN_EXPORT_ENV", "export"),
    ("SLURM_STDOUTMODE", "output"),
    ("SLURM_STDERRMODE", "error"),
    ("SLURM_STDINMODE", "input"),
    ("SLURM_OPEN_MODE", "open-mode"),
    ("SLURM_STEP_GRES", "gres"),
    ("SLURM_MPI_TYPE", "mpi"),
    ("SLURM_CPU_BIND", "cpu-bind"),
    ("SRUN_CPUS_PER_TASK", "cpus-per-task"),
];
/// Limits of the time between two looks whether other steps have ended.
const LOOK_MIN: Duration = Duration::from_millis(5);
const LOOK_MAX: Duration = Duration::from_millis(250);

/// Why a step does not start.
#[derive(Debug)]
enum Stop {
    Error(String),
    Signal(Signal),
}

impl From<String> for Stop {
    fn from(message: String) -> Self {
        Self::Error(message)
    }
}

/// Runs `srun`. The first argument is the program that [`crate::place()`] has created, and the others are
/// those of the user. Returns the exit code.
#[must_use]
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> i32 {
    let program = arguments.next().unwrap_or_default();
    if program == BROADCAST {
        return crate::broadcast(arguments);
    }
    let program = Path::new(&program);
    let dir = program.parent().unwrap_or(program);
    // The shim recognises launchers by their names.
    let name = if std::env::var_os(FOR_SERVER).is_some() { c"muster-pmix" } else { c"srun" };
    // SAFETY: the call only has numbers and a text as arguments.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
    let words: Result<Vec<String>, OsString> = arguments.map(OsString::into_string).collect();
    let words = words.map_err(|word| Stop::Error(format!("argument {word:?} is not UTF-8")));
    match words.and_then(|words| start(dir, &words, &with_caller(own_env()))) {
        Ok(code) => code.into(),
        Err(Stop::Signal(signal)) => 128 + signal as i32,
        Err(Stop::Error(message)) => {
            say(&format!("error: {message}"));
            1
        }
    }
}

fn text(error: SpecError) -> String {
    let hint = error.hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
    error.message + &hint
}

fn start(dir: &Path, words: &[String], env: &Env) -> Result<u8, Stop> {
    if let Some(answer) = answer(words) {
        return Ok(u8::from(writeln!(std::io::stdout(), "{answer}").is_err()));
    }
    // 1. Find out what runs where.
    let mut plans = plan::parts(requests(dir, words, env)?)?;
    let tasks = plans.iter().map(|plan| plan.layout.tasks()).sum();
    let how = mpi_start(&plans, tasks, env)?;
    let mut said = BTreeSet::new();
    for warning in plans.iter().flat_map(PartPlan::warnings) {
        if said.insert(warning.clone()) {
            say(&warning);
        }
    }
    // 2. Wait for CPUs and GPUs that other steps use. A process of a step would wait for its own.
    let opened = (!env.contains_key(FOR_SERVER)).then(|| Slots::open(dir)).transpose();
    let (slots, number) = opened.map_err(|error| format!("cannot use {}: {error}", dir.display()))?.unzip();
    let (tell, events) = channel();
    take_signals(tell.clone())?;
    let seats_of = |plan: &PartPlan| {
        let overlaps = plan.request.options.overlaps || plan.is_helper || env.contains_key(STEP_VARIABLE);
        match slots.as_ref() {
            Some(slots) if !overlaps => slots.take(&plan.layout, plan.all, |count| plan.needs(count)),
            _ => Some(overlapping(&plan.layout, |count| plan.needs(count))),
        }
    };
    // A part that finds no room also releases the seats of the earlier ones.
    let seats = when_free(|| plans.iter().map(seats_of).collect(), &events)?;
    let seats: Vec<Vec<Seat>> = plans.iter_mut().zip(seats).map(|(plan, seats)| plan.order(seats)).collect();
    // 3. Run the processes.
    let whole = whole_step(&plans, &seats);
    if matches!(how, Start::Pmix { .. }) && whole.shares_worker {
        let hint = "write `#SBATCH --exclusive`, or name the workers of each component with --nodelist";
        return Err(format!(
            "Open MPI cannot form one world of components that share a worker\nhint: {hint}"
        )
        .into());
    }
    let requests: Vec<&PartRequest> = plans.iter().map(|plan| &plan.request).collect();
    let first_node = seats[0].first().map_or(0, |seat| seat.node);
    let master = rendezvous::variables(requests[0], first_node, env);
    let mut steps: Vec<Step<'_>> = Vec::new();
    for (plan, seats) in plans.iter().zip(&seats) {
        steps.push(Step {
            options: &plan.request.options,
            env,
            nodes: &plan.request.nodes,
            layout: &plan.layout,
            seats,
            number: number.unwrap_or(0),
            cpus: plan.cpus,
            gpus_per_task: plan.gpus_per_task,
            selects_gpus: plan.gpus(1).is_some(),
            whole: &whole,
            first_seat: steps.last().map_or(0, |before| before.first_seat + before.seats.len()),
            defaults: &plan.request.defaults,
            of_job: [components::job_variables(&plan.request, &requests), master.clone()].concat(),
        });
    }
    launch(&steps, &how, &tell, &events)
}

/// The options in the variables of the caller.
fn presets(env: &Env) -> Vec<String> {
    if env.contains_key(STEP_VARIABLE) {
        return Vec::new();
    }
    let preset = PRESETS.iter().filter_map(|(name, option)| {
        let value = env.get(*name).filter(|it| !it.is_empty())?;
        let is_flag = matches!(*option, "exact" | "label" | "unbuffered" | "overlap" | "overcommit");
        Some(if is_flag { format!("--{option}") } else { format!("--{option}={value}") })
    });
    preset.collect()
}

/// The parts that the words after `srun` request.
fn requests(dir: &Path, words: &[String], env: &Env) -> Result<Vec<PartRequest>, String> {
    let mut parts = step_parts::read(&presets(env), words).map_err(text)?;
    if parts.iter().any(|part| part.has_terminal) && !std::io::stdin().is_terminal() {
        say("warning: the input is no terminal, so --pty has no effect");
        parts.iter_mut().for_each(|part| part.has_terminal = false);
    }
    if dir.join(REPEATED).exists() && !env.contains_key(STEP_VARIABLE) {
        let hint = "submit a script with `muster submit --compat slurm`, which runs it once";
        return Err(format!("each worker of this task would start the whole step\nhint: {hint}"));
    }
    components::requests(parts, &Nodes::of(dir, env), env).map_err(text)
}

/// All parts form one world, so the first that uses MPI decides how its processes find each other.
fn mpi_start(plans: &[PartPlan], tasks: u32, env: &Env) -> Result<Start, String> {
    for plan in plans {
        match mpi::start(&plan.request.options, tasks, env)? {
            Start::Plain => {}
            how => return Ok(how),
        }
    }
    Ok(Start::Plain)
}

fn whole_step(plans: &[PartPlan], seats: &[Vec<Seat>]) -> WholeStep {
    let workers = &plans[0].request.nodes.names;
    let names: Vec<&str> = seats.iter().flatten().map(|seat| workers[seat.node].as_str()).collect();
    WholeStep {
        counts: plans.iter().flat_map(|plan| &plan.layout.counts).copied().collect(),
        names: compress(&names),
        has_parts: plans.len() > 1,
        shares_worker: names.iter().collect::<BTreeSet<_>>().len() < names.len(),
    }
}

/// The options that say when all processes are stopped. Those of any part hold for the whole step.
fn stop_options(steps: &[Step<'_>]) -> StepOptions {
    let all = || steps.iter().map(|step| step.options);
    StepOptions {
        time_ms: all().filter_map(|options| options.time_ms).min(),
        wait_s: all().filter_map(|options| options.wait_s).min(),
        stops_all: all().filter_map(|options| options.stops_all).max(),
        ..StepOptions::default()
    }
}

/// The variables of each rank from the server for PMIx. Empty if it has failed, and the program may not need it.
fn when_serving(is_needed: bool, events: &Receiver<Event>) -> Result<BTreeMap<u32, Variables>, Stop> {
    let failed = "`mpirun` did not start its server for PMIx
hint: try `mpirun hostname` in the script; write \
                  --mpi=none for a program without MPI";
    loop {
        match events.recv_timeout(SERVING_WITHIN) {
            Ok(Event::Serving(ranks)) => return Ok(ranks),
            Ok(Event::Served(_)) if !is_needed => {
                say(&format!("warning: {failed}"));
                return Ok(BTreeMap::new());
            }
            Ok(Event::Served(_)) | Err(_) => return Err(failed.to_owned().into()),
            Ok(event) => interrupt(&event)?,
        }
    }
}

/// The signal in an event, if it ends a step that has not started.
fn interrupt(event: &Event) -> Result<(), Stop> {
    match event {
        Event::Signal(Signal::SIGWINCH | Signal::SIGURG | Signal::SIGCONT | Signal::SIGTSTP) => Ok(()),
        Event::Signal(signal) => Err(Stop::Signal(*signal)),
        _ => Ok(()),
    }
}

fn when_free(
    take: impl Fn() -> Option<Vec<Vec<Seat>>>,
    events: &Receiver<Event>,
) -> Result<Vec<Vec<Seat>>, Stop> {
    let (since, mut is_told) = (Instant::now(), false);
    loop {
        if let Some(seats) = take() {
            return Ok(seats);
        }
        if since.elapsed() > PATIENCE && !std::mem::replace(&mut is_told, true) {
            say("waiting for CPUs or GPUs that other steps of this job use; `--overlap` starts it at once");
        }
        if let Ok(event) = events.recv_timeout((since.elapsed() / 8).clamp(LOOK_MIN, LOOK_MAX)) {
            interrupt(&event)?;
        }
    }
}

/// A guest on each worker of each part. No process starts before all are there.
fn guests(steps: &[Step<'_>], tell: &Sender<Event>, events: &Receiver<Event>) -> Result<Vec<Guest>, Stop> {
    for step in steps {
        let container =
            crate::pyxis::options(&step.options.container, mpi::is_helper(step.options), step.env)?;
        let shared = Arc::new((step.nodes.clone(), step.env.clone(), container));
        for (at, seat) in (step.first_seat..).zip(step.seats) {
            let (shared, tell, node) = (shared.clone(), tell.clone(), seat.node);
            thread(move || {
                let (nodes, env, container) = &*shared;
                let contain = |guest| crate::pyxis::contain(guest, &nodes.names[node], container, env);
                let _ = tell.send(Event::Opened(at, nodes.open(node, env).and_then(contain)));
            })?;
        }
    }
    let mut guests = BTreeMap::new();
    while guests.len() < steps[0].whole.counts.len() {
        match events.recv().map_err(|error| error.to_string())? {
            Event::Opened(at, guest) => drop(guests.insert(at, guest?)),
            event => interrupt(&event)?,
        }
    }
    Ok(guests.into_values().collect())
}

/// `steps`: the parts of the step, at least one.
fn launch(
    steps: &[Step<'_>],
    how: &Start,
    tell: &Sender<Event>,
    events: &Receiver<Event>,
) -> Result<u8, Stop> {
    let leading = &steps[0];
    let env = leading.env;
    let here = std::env::current_dir().map_err(|error| format!("the current directory is gone: {error}"))?;
    let name = format!("{}.{}", env.get(JOB_VARIABLE).map_or("0", String::as_str), leading.number);
    let pmi = (*how == Start::Pmi).then(|| Pmi::new(name, &leading.whole.counts));
    // Each worker of the step, with its part and its position there.
    let seats: Vec<(&Step<'_>, usize)> =
        steps.iter().flat_map(|step| (0..step.seats.len()).map(move |at| (step, at))).collect();
    // 1. Open the files, so that a wrong name starts nothing.
    let mut streams = Streams::new(&here);
    let (mut outputs, mut inputs) = (Vec::new(), BTreeMap::<Source, Vec<(usize, u32)>>::new());
    for (position, (step, at)) in seats.iter().copied().enumerate() {
        let (first, mut own) = (step.first(at), Vec::new());
        for local in 0..step.layout.counts[at] {
            own.push(streams.outputs(step, at, first + local)?);
            inputs.entry(streams.source(step, at, first + local)).or_default().push((position, local));
        }
        outputs.push(own);
    }
    let inputs = inputs.into_iter().map(|(source, readers)| Ok((source.open()?, readers)));
    let inputs: Vec<_> = inputs.collect::<Result<_, String>>()?;
    // 2. Start the processes.
    let guests = guests(steps, tell, events)?;
    let (mut of_ranks, mut server) = (BTreeMap::new(), None);
    if let Start::Pmix { launcher, is_needed } = how {
        pmix::serve(launcher, leading, &leading.directory(&here).display().to_string(), tell)?;
        of_ranks = when_serving(*is_needed, events)?;
        server = (!of_ranks.is_empty()).then_some(*is_needed);
    }
    let has_terminal = leading.options.has_terminal;
    let _raw = if has_terminal { terminal::Raw::begin() } else { None };
    let (mut parts, mut child) = (Vec::new(), None);
    for ((guest, outputs), (step, at)) in guests.into_iter().zip(outputs).zip(seats) {
        let mut run = step.run(at, &guest.place, &step.directory(&here).display().to_string());
        let first = step.first(at);
        run.is_direct = guest.direct.is_some();
        run.is_step = !env.contains_key(FOR_SERVER);
        for (rank, process) in (first..).zip(&mut run.processes) {
            process.terminal = (has_terminal && rank == 0).then(terminal::size);
            process.env.extend(of_ranks.remove(&rank).unwrap_or_default());
            if server.is_some() || mpi::is_helper(step.options) {
                process.env.extend(mpi::on_one_machine(step.nodes, &guest.place, env));
            }
            if let Some(pmi) = &pmi {
                process.channel = Some(SOCKET_VARIABLE.to_owned());
                process.env.extend(pmi.variables(rank));
            }
        }
        let name = step.nodes.names[step.seats[at].node].clone();
        // The environment always takes the way that has TLS.
        guest.link.send(&Open::Run(run), &[]).map_err(|error| format!("cannot reach {name}: {error}"))?;
        let part = Part { name, link: guest.direct.unwrap_or(guest.link), credit: Arc::default(), first };
        let (listening, tell, position) = (part.clone(), tell.clone(), parts.len());
        thread(move || listening.listen(position, outputs, &tell))?;
        parts.push(part);
        child = child.or(guest.child);
    }
    for (input, readers) in inputs {
        let reader = |(at, process): (usize, u32)| {
            let Part { link, credit, .. } = parts[at].clone();
            Reader { link, credit, process }
        };
        let readers: Vec<Reader> = readers.into_iter().map(reader).collect();
        thread(move || copy_input(input, readers))?;
    }
    // 3. Wait for their end.
    let is_set = env.get("SLURM_KILL_BAD_EXIT").is_some_and(|value| value != "0");
    let options = stop_options(steps);
    let mut processes = Processes::new(parts, pmi, &options, options.stops_all.unwrap_or(is_set));
    processes.server = server;
    let code = processes.watch(events);
    let _ = child.map(|mut child| child.wait());
    Ok(code)
}
