//! One call of `srun`, from its arguments to its exit code.

use crate::layout::Layout;
use crate::mpi::{self, Start};
use crate::nodes::{Guest, Nodes};
use crate::place::{BROADCAST, REPEATED};
use crate::pmi::{Pmi, SOCKET_VARIABLE};
use crate::processes::{Event, Part, Processes, take_signals};
use crate::slots::{Amount, Seat, Slots, overlapping};
use crate::streams::{Reader, Source, Streams, copy_input};
use crate::variables::Step;
use crate::{Env, STEP_VARIABLE, number, own_env, say, thread};
use muster_isolation::guest::protocol::Open;
use muster_isolation::guest::terminal;
use muster_job_file::SpecError;
use muster_job_file::slurm::srun::{GpuBind, StepOptions};
use muster_model::jobs::slurm::{GPUS_PER_TASK, TASKS_VARIABLE};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// Time after which `srun` says that it waits for other steps.
const PATIENCE: Duration = Duration::from_secs(10);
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
    // The `srun` of an attempt that an earlier release has started names its directory.
    let program = Path::new(&program);
    let dir = program.parent().filter(|_| program.ends_with("srun")).unwrap_or(program);
    // The shim recognises launchers by their names.
    // SAFETY: the call only has numbers and a text as arguments.
    unsafe { libc::prctl(libc::PR_SET_NAME, c"srun".as_ptr()) };
    let words: Result<Vec<String>, OsString> = arguments.map(OsString::into_string).collect();
    let words = words.map_err(|word| Stop::Error(format!("argument {word:?} is not UTF-8")));
    match words.and_then(|words| start(dir, &words, &own_env())) {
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
    // Open MPI asks before it starts its helpers.
    if matches!(words, [only] if only == "--version" || only == "-V") {
        return Ok(u8::from(writeln!(std::io::stdout(), "slurm 22.05.0").is_err()));
    }
    // 1. Find out what runs where.
    let mut options = StepOptions::read(words).map_err(text)?;
    if options.has_terminal && !std::io::stdin().is_terminal() {
        say("warning: the input is no terminal, so --pty has no effect");
        options.has_terminal = false;
    }
    if dir.join(REPEATED).exists() && !env.contains_key(STEP_VARIABLE) {
        let hint = "submit a script with `muster submit --compat slurm`, which runs it once";
        return Err(format!("each worker of this task would start the whole step\nhint: {hint}").into());
    }
    share_gpus(&mut options, env);
    let nodes = Nodes::of(dir, env);
    let layout = Layout::of(&options, &nodes, env)?;
    let how = mpi::start(&options, layout.tasks(), env)?;
    if matches!(how, Start::Launcher(_)) && options.gpu_bind.take().is_some_and(|bind| bind != GpuBind::All) {
        options.ignored.push("with mpirun, the binding to GPUs".to_owned());
    }
    for option in options.ignored.iter().filter(|_| !options.is_quiet) {
        say(&format!("warning: {option} has no effect in Muster"));
    }
    let cpus = options.cpus_per_task.or_else(|| number(env, "SLURM_CPUS_PER_TASK")).unwrap_or(1);
    let gpus_per_task = options.gpus_per_task.or_else(|| number(env, GPUS_PER_TASK));
    let of_job = |name| number(env, name).unwrap_or(0);
    let all = Amount { cpus: of_job("MUSTER_CPUS"), gpus: of_job("MUSTER_GPU_COUNT") };
    let workers = u32::try_from(layout.counts.len()).unwrap_or(u32::MAX);
    let gpus = |count: u32| {
        let of_step = options.gpus.or(options.all_gpus.map(|all| all.div_ceil(workers)));
        of_step.or(gpus_per_task.map(|each| each.saturating_mul(count)))
    };
    if let Some(needed) = gpus(layout.counts[0]).filter(|needed| *needed > all.gpus) {
        let hint = format!("write `#SBATCH --gpus-per-node={needed}`");
        return Err(
            format!("the job has {} GPUs on a worker, and not {needed}\nhint: {hint}", all.gpus).into()
        );
    }
    // 2. Wait for CPUs and GPUs that other steps use. A process of a step would wait for its own.
    let (slots, number) =
        Slots::open(dir).map_err(|error| format!("cannot use {}: {error}", dir.display()))?;
    let (tell, events) = channel();
    take_signals(tell.clone())?;
    let needs = |count: u32| Amount {
        cpus: count.saturating_mul(cpus).min(all.cpus),
        gpus: gpus(count).unwrap_or(0),
    };
    let seats = if options.overlaps || env.contains_key(STEP_VARIABLE) {
        overlapping(&layout, needs)
    } else {
        when_free(|| slots.take(&layout, all, needs), &events)?
    };
    let selects_gpus = gpus(1).is_some();
    let (options, nodes, layout, seats) = (&options, &nodes, &layout, seats.as_slice());
    let step = Step { options, env, nodes, layout, seats, number, cpus, gpus_per_task, selects_gpus };
    // 3. Run the processes, or the launcher that starts them.
    let Start::Launcher(launcher) = how else { return launch(&step, how == Start::Pmi, &tell, &events) };
    let options = mpi::with_launcher(&launcher, &step);
    let layout = Layout { counts: vec![1], needed: Vec::new(), others: Vec::new() };
    let own = seats.iter().find(|seat| seat.node == nodes.own).cloned();
    let selects_gpus = selects_gpus && seats.len() == 1 && own.is_some();
    let seats = [own.unwrap_or(Seat { node: nodes.own, ..Seat::default() })];
    let step =
        Step { options: &options, layout: &layout, seats: &seats, gpus_per_task: None, selects_gpus, ..step };
    launch(&step, false, &tell, &events)
}

/// Applies `--ntasks-per-gpu` of the step or of its job. It binds the processes, and counts them if nothing else does.
fn share_gpus(options: &mut StepOptions, env: &Env) {
    let inherits = options.gpus_per_task.is_none() && !env.contains_key(STEP_VARIABLE);
    let of_job = number(env, "SLURM_NTASKS_PER_GPU").filter(|_| inherits);
    let Some(each) = options.tasks_per_gpu.or(of_job) else { return };
    options.gpu_bind.get_or_insert(GpuBind::Single(each));
    if options.tasks.or(options.tasks_per_node).or(number(env, TASKS_VARIABLE)).is_some() {
        return;
    }
    let tasks = |gpus: Option<u32>| gpus.filter(|gpus| *gpus > 0).map(|gpus| gpus.saturating_mul(each));
    options.tasks = tasks(options.all_gpus);
    if options.tasks.is_none() {
        options.tasks_per_node = tasks(options.gpus.or(number(env, "MUSTER_GPU_COUNT")));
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

fn when_free(take: impl Fn() -> Option<Vec<Seat>>, events: &Receiver<Event>) -> Result<Vec<Seat>, Stop> {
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

/// A guest on each worker of the step. No process starts before all are there.
fn guests(step: &Step<'_>, tell: &Sender<Event>, events: &Receiver<Event>) -> Result<Vec<Guest>, Stop> {
    let shared = Arc::new((step.nodes.clone(), step.env.clone()));
    for (at, seat) in step.seats.iter().enumerate() {
        let (shared, tell, node) = (shared.clone(), tell.clone(), seat.node);
        thread(move || drop(tell.send(Event::Opened(at, shared.0.open(node, &shared.1)))))?;
    }
    let mut guests = BTreeMap::new();
    while guests.len() < step.seats.len() {
        match events.recv().map_err(|error| error.to_string())? {
            Event::Opened(at, guest) => drop(guests.insert(at, guest?)),
            event => interrupt(&event)?,
        }
    }
    Ok(guests.into_values().collect())
}

fn launch(
    step: &Step<'_>,
    has_pmi: bool,
    tell: &Sender<Event>,
    events: &Receiver<Event>,
) -> Result<u8, Stop> {
    let (options, env) = (step.options, step.env);
    let here = std::env::current_dir().map_err(|error| format!("the current directory is gone: {error}"))?;
    let directory = options.directory.as_ref().map_or_else(|| here.clone(), |dir| here.join(dir));
    let name = format!("{}.{}", env.get("SLURM_JOB_ID").map_or("0", String::as_str), step.number);
    let pmi = has_pmi.then(|| Pmi::new(name, &step.layout.counts));
    // 1. Open the files, so that a wrong name starts nothing.
    let mut streams = Streams::new(step, &directory);
    let (mut outputs, mut inputs) = (Vec::new(), BTreeMap::<Source, Vec<(usize, u32)>>::new());
    for (at, count) in step.layout.counts.iter().enumerate() {
        let (first, mut own) = (step.first(at), Vec::new());
        for local in 0..*count {
            own.push(streams.outputs(at, first + local)?);
            inputs.entry(streams.source(at, first + local)).or_default().push((at, local));
        }
        outputs.push(own);
    }
    let inputs = inputs.into_iter().map(|(source, readers)| Ok((source.open()?, readers)));
    let inputs: Vec<_> = inputs.collect::<Result<_, String>>()?;
    // 2. Start the processes.
    let guests = guests(step, tell, events)?;
    let _raw = if options.has_terminal { terminal::Raw::begin() } else { None };
    let (mut parts, mut child) = (Vec::new(), None);
    for ((at, guest), outputs) in guests.into_iter().enumerate().zip(outputs) {
        let (mut run, first) = (step.run(at, &guest.place, &directory.display().to_string()), step.first(at));
        run.is_direct = guest.direct.is_some();
        for (rank, process) in (first..).zip(&mut run.processes) {
            process.terminal = (options.has_terminal && rank == 0).then(terminal::size);
            if let Some(pmi) = &pmi {
                process.channel = Some(SOCKET_VARIABLE.to_owned());
                process.env.extend(pmi.variables(rank));
            }
        }
        let name = step.nodes.names[step.seats[at].node].clone();
        // The environment always takes the way that has TLS.
        guest.link.send(&Open::Run(run), &[]).map_err(|error| format!("cannot reach {name}: {error}"))?;
        let part = Part { name, link: guest.direct.unwrap_or(guest.link), credit: Arc::default(), first };
        let (listening, tell) = (part.clone(), tell.clone());
        thread(move || listening.listen(at, outputs, &tell))?;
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
    // 3. Wait for their end. The other processes of an MPI program would wait forever for one that has failed.
    let is_set = env.get("SLURM_KILL_BAD_EXIT").is_some_and(|value| value != "0");
    let code =
        Processes::new(parts, pmi, options, options.stops_all.unwrap_or(is_set || has_pmi)).watch(events);
    let _ = child.map(|mut child| child.wait());
    Ok(code)
}
