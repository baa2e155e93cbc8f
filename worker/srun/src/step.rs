//! One call of `srun`, from its arguments to its exit code.

use crate::layout::Layout;
use crate::mpi::{self, Start};
use crate::nodes::{Guest, Nodes};
use crate::place::{BROADCAST, REPEATED};
use crate::pmi::{Pmi, SOCKET_VARIABLE};
use crate::pmix::{self, FOR_SERVER};
use crate::processes::{Event, Part, Processes, take_signals};
use crate::slots::{Amount, Seat, Slots, overlapping};
use crate::streams::{Reader, Source, Streams, copy_input};
use crate::variables::{Step, with_caller};
use crate::{Env, STEP_VARIABLE, gpu_warnings, number, own_env, say, thread};
use muster_isolation::guest::protocol::{Open, Variables};
use muster_isolation::guest::terminal;
use muster_job_file::SpecError;
use muster_job_file::slurm::srun::{CpuBind, GpuBind, StepOptions, answer};
use muster_model::jobs::slurm::{GPUS_PER_TASK, TASKS_VARIABLE};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Read, Write};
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
    // The `srun` of an attempt that an earlier release has started names its directory.
    let program = Path::new(&program);
    let dir = program.parent().filter(|_| program.ends_with("srun")).unwrap_or(program);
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
    let preset = PRESETS.iter().filter(|_| !env.contains_key(STEP_VARIABLE));
    let preset = preset.filter_map(|(name, option)| {
        let value = env.get(*name).filter(|it| !it.is_empty())?;
        let is_flag = matches!(*option, "exact" | "label" | "unbuffered" | "overlap" | "overcommit");
        Some(if is_flag { format!("--{option}") } else { format!("--{option}={value}") })
    });
    let words: &[String] = &preset.chain(words.iter().cloned()).collect::<Vec<_>>();
    let mut options = StepOptions::read(words).map_err(text)?;
    if options.has_terminal && !std::io::stdin().is_terminal() {
        say("warning: the input is no terminal, so --pty has no effect");
        options.has_terminal = false;
    }
    if dir.join(REPEATED).exists() && !env.contains_key(STEP_VARIABLE) {
        let hint = "submit a script with `muster submit --compat slurm`, which runs it once";
        return Err(format!("each worker of this task would start the whole step\nhint: {hint}").into());
    }
    let is_helper = mpi::is_helper(&options);
    if is_helper {
        // One helper starts all ranks of its worker.
        options.cpu_bind = CpuBind::None;
        options.gpu_bind = None;
    } else {
        share_gpus(&mut options, env);
    }
    [&mut options.nodelist, &mut options.exclude].into_iter().flatten().try_for_each(read_list)?;
    let nodes = Nodes::of(dir, env);
    let mut layout = Layout::of(&options, &nodes, env)?;
    let how = mpi::start(&options, layout.tasks(), env)?;
    options.ignored.extend(muster_job_file::slurm::tools::unread("srun", |name| env.contains_key(name)));
    for option in options.ignored.iter().filter(|_| !options.is_quiet && !is_helper) {
        say(&format!("warning: {option} has no effect in Muster"));
    }
    let cpus = options.cpus_per_task.or_else(|| number(env, "SLURM_CPUS_PER_TASK")).unwrap_or(1);
    let gpus_per_task = options.gpus_per_task.or_else(|| number(env, GPUS_PER_TASK).filter(|_| !is_helper));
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
    if let Some(warning) = layout.cpu_warning(&options, all.cpus).filter(|_| !is_helper) {
        say(&warning);
    }
    if !options.is_quiet && !is_helper && !env.contains_key(STEP_VARIABLE) {
        let tasks = layout.counts[0];
        let warnings = [
            gpu_warnings::other_model(&options, env),
            gpu_warnings::rounded(&options, workers),
            gpu_warnings::wrapped(&options, tasks, gpus(tasks).unwrap_or(all.gpus)),
            gpu_warnings::unread(env, nodes.names.len(), all.gpus).filter(|_| gpus(tasks).is_none()),
        ];
        for warning in warnings.into_iter().flatten() {
            say(&format!("warning: {warning}"));
        }
    }
    // 2. Wait for CPUs and GPUs that other steps use. A process of a step would wait for its own.
    let opened = (!env.contains_key(FOR_SERVER)).then(|| Slots::open(dir)).transpose();
    let (slots, number) = opened.map_err(|error| format!("cannot use {}: {error}", dir.display()))?.unzip();
    let number = number.unwrap_or(0);
    let (tell, events) = channel();
    take_signals(tell.clone())?;
    let needs = |count: u32| Amount {
        cpus: count.saturating_mul(cpus).min(all.cpus),
        gpus: gpus(count).unwrap_or(0),
    };
    let overlaps = options.overlaps || is_helper || env.contains_key(STEP_VARIABLE);
    let seats = match slots.as_ref().filter(|_| !overlaps) {
        Some(slots) => when_free(|| slots.take(&layout, all, needs), &events)?,
        None => overlapping(&layout, needs),
    };
    // The ranks follow the order of the job's workers.
    let ordered: BTreeMap<usize, (Seat, u32)> =
        seats.into_iter().zip(&layout.counts).map(|(seat, count)| (seat.node, (seat, *count))).collect();
    let (seats, counts): (Vec<Seat>, Vec<u32>) = ordered.into_values().unzip();
    layout.counts = counts;
    let selects_gpus = gpus(1).is_some();
    let (options, nodes, layout, seats) = (&options, &nodes, &layout, seats.as_slice());
    let step = Step { options, env, nodes, layout, seats, number, cpus, gpus_per_task, selects_gpus };
    // 3. Run the processes.
    launch(&step, &how, &tell, &events)
}

/// A list of workers with a slash is the name of a file that has them.
fn read_list(list: &mut String) -> Result<(), String> {
    if list.contains('/') {
        let mut text = String::new();
        let read = std::fs::File::open(&*list).and_then(|file| file.take(1 << 20).read_to_string(&mut text));
        read.map_err(|error| format!("cannot read the workers in {list}: {error}"))?;
        let lines = text.lines().filter_map(|line| line.split('#').next());
        *list = lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(",");
    }
    Ok(())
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
    let container = crate::pyxis::options(&step.options.container, mpi::is_helper(step.options), step.env)?;
    let shared = Arc::new((step.nodes.clone(), step.env.clone(), container));
    for (at, seat) in step.seats.iter().enumerate() {
        let (shared, tell, node) = (shared.clone(), tell.clone(), seat.node);
        thread(move || {
            let (nodes, env, container) = &*shared;
            let contain = |guest| crate::pyxis::contain(guest, &nodes.names[node], container, env);
            let _ = tell.send(Event::Opened(at, nodes.open(node, env).and_then(contain)));
        })?;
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

fn launch(step: &Step<'_>, how: &Start, tell: &Sender<Event>, events: &Receiver<Event>) -> Result<u8, Stop> {
    let (options, env) = (step.options, step.env);
    let here = std::env::current_dir().map_err(|error| format!("the current directory is gone: {error}"))?;
    let directory = options.directory.as_ref().map_or_else(|| here.clone(), |dir| here.join(dir));
    let name = format!("{}.{}", env.get("SLURM_JOB_ID").map_or("0", String::as_str), step.number);
    let pmi = (*how == Start::Pmi).then(|| Pmi::new(name, &step.layout.counts));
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
    let (mut of_ranks, mut server) = (BTreeMap::new(), None);
    if let Start::Pmix { launcher, is_needed } = how {
        pmix::serve(launcher, step, &directory.display().to_string(), tell)?;
        of_ranks = when_serving(*is_needed, events)?;
        server = (!of_ranks.is_empty()).then_some(*is_needed);
    }
    let _raw = if options.has_terminal { terminal::Raw::begin() } else { None };
    let (mut parts, mut child) = (Vec::new(), None);
    for ((at, guest), outputs) in guests.into_iter().enumerate().zip(outputs) {
        let (mut run, first) = (step.run(at, &guest.place, &directory.display().to_string()), step.first(at));
        run.is_direct = guest.direct.is_some();
        run.is_step = !env.contains_key(FOR_SERVER);
        for (rank, process) in (first..).zip(&mut run.processes) {
            process.terminal = (options.has_terminal && rank == 0).then(terminal::size);
            process.env.extend(of_ranks.remove(&rank).unwrap_or_default());
            if server.is_some() || mpi::is_helper(options) {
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
    // 3. Wait for their end.
    let is_set = env.get("SLURM_KILL_BAD_EXIT").is_some_and(|value| value != "0");
    let mut processes = Processes::new(parts, pmi, options, options.stops_all.unwrap_or(is_set));
    processes.server = server;
    let code = processes.watch(events);
    let _ = child.map(|mut child| child.wait());
    Ok(code)
}
