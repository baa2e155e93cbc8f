//! The `#PBS` and `#BSUB` lines of a script. Slurm's `sbatch` reads them after the `#SBATCH` lines, and Muster does
//! not. So a script is refused if they would change its job, with the options that mean the same.

use super::components::{self, ConvertedJob};
use crate::error::{SpecCode, SpecError};
use crate::fields::batch::Submitter;
use crate::syntax::script::words;
use muster_model::values::shell::quoted;

/// Slurm stops searching after this number of lines that are no comments.
const COMMANDS_MAX: usize = 100;
/// Maximum number of lines that are tried one by one to name the first with an effect.
const TRIES_MAX: usize = 50;
const OPTION: &str = "--ignore-pbs";

/// The directives of another scheduler.
struct Dialect {
    mark: &'static str,
    /// The letters of its options without a value, and of those that Slurm reads but does not use.
    switches: &'static str,
    unused: &'static str,
    /// The options of `sbatch` for a letter and its value. `None` if there are none.
    options: fn(char, &str) -> Option<Vec<String>>,
}

/// Slurm reads only the first of these that a script has.
const DIALECTS: [Dialect; 2] = [
    Dialect { mark: "#BSUB", switches: "x", unused: "", options: of_bsub },
    Dialect { mark: "#PBS", switches: "hIVz", unused: "cCIjkrSuVz", options: of_pbs },
];

/// The error if such lines would change the job of a script with these `#SBATCH` lines, which are valid.
pub(crate) fn fault(text: &str, sbatch: &[(u32, &str)], here: &Submitter) -> Option<SpecError> {
    let (dialect, lines) = DIALECTS
        .iter()
        .find_map(|dialect| Some((dialect, dialect.lines(text))).filter(|(_, lines)| !lines.is_empty()))?;
    let written = sbatch.iter().flat_map(|(_, line)| words(line, true).unwrap_or_default());
    if written.chain(here.options.iter().cloned()).any(|word| word == OPTION) {
        return None;
    }
    let mark = dialect.mark;
    let refusal = |line: u32, instead: String| {
        let message = format!("Slurm reads `{mark}` lines and Muster does not, so the job would differ");
        let hint =
            format!("replace the `{mark}` lines with {instead}, or add `#SBATCH {OPTION}` to ignore them");
        SpecError { line: Some(line), ..SpecError::new(SpecCode::InvalidDirective, message).hint(hint) }
    };
    let mut translated = Vec::new();
    for (number, line) in lines {
        match dialect.translate(line) {
            Some(options) if options.is_empty() => {}
            Some(options) => translated.push((number, options)),
            None => return Some(refusal(number, "`#SBATCH` lines".to_owned())),
        }
    }
    let before = job(sbatch, &[], here);
    if job(sbatch, &translated, here) == before {
        return None;
    }
    let changes = |line: &&(u32, String)| job(sbatch, std::slice::from_ref(*line), here) != before;
    let (first, _) = translated.iter().take(TRIES_MAX).find(changes).or(translated.first())?;
    let all: Vec<&str> = translated.iter().map(|(_, options)| options.as_str()).collect();
    Some(refusal(*first, format!("`#SBATCH {}`", all.join(" "))))
}

/// The job with further lines. `None` if it is invalid.
fn job(sbatch: &[(u32, &str)], further: &[(u32, String)], here: &Submitter) -> Option<ConvertedJob> {
    let further = further.iter().map(|(number, options)| (*number, options.as_str()));
    let lines: Vec<(u32, &str)> = sbatch.iter().copied().chain(further).collect();
    let mut faults = Vec::new();
    let written = components::read(&lines, &here.options, &mut faults);
    let mut job = components::convert(&written, here).ok().filter(|_| faults.is_empty())?;
    for part in std::iter::once(&mut job.first).chain(&mut job.further) {
        // Warnings have the numbers of their lines, and the number of tasks may be stated or implied.
        part.warnings.clear();
        part.batch.ntasks = Some(part.batch.tasks(part.most_workers()));
    }
    Some(job)
}

impl Dialect {
    /// The lines that Slurm reads, without the mark. They may follow commands.
    fn lines<'a>(&self, text: &'a str) -> Vec<(u32, &'a str)> {
        let mut commands = 0;
        let searched = (1_u32..).zip(text.lines()).take_while(|(_, line)| {
            commands += usize::from(!line.starts_with('#'));
            commands <= COMMANDS_MAX
        });
        searched.filter_map(|(number, line)| Some((number, line.strip_prefix(self.mark)?))).collect()
    }

    /// The line as options of `sbatch`. `None` if a part of it has no such form.
    fn translate(&self, line: &str) -> Option<String> {
        let mut all = Vec::new();
        let mut rest = words(line, true).ok()?.into_iter();
        while let Some(word) = rest.next() {
            let mut letters = if word == "-cwd" { "c" } else { word.strip_prefix('-')? }.chars();
            let letter = letters.next()?;
            let value = match (self.switches.contains(letter), letters.as_str()) {
                (true, "") => String::new(),
                (true, _) => return None,
                (false, "") => rest.next()?,
                (false, joined) => joined.to_owned(),
            };
            if !self.unused.contains(letter) {
                all.extend((self.options)(letter, &value)?);
            }
        }
        Some(all.join(" "))
    }
}

fn option(name: &str, value: &str) -> String {
    format!("--{name}={}", quoted(value))
}

fn of_bsub(letter: char, value: &str) -> Option<Vec<String>> {
    Some(vec![match letter {
        'c' => option("chdir", value),
        'e' => option("error", value),
        'J' => option("job-name", value),
        'm' => option("nodelist", &value.replace(' ', ",")),
        'M' => option("mem-per-cpu", value),
        // Of a minimum and a maximum, Slurm takes the maximum.
        'n' => option("ntasks", value.rsplit(',').next()?),
        'o' => option("output", value),
        'q' => option("partition", value),
        'W' if value.contains(':') => option("time", &format!("{value}:00")),
        'W' => option("time", value),
        'x' => "--exclusive".to_owned(),
        _ => return None,
    }])
}

fn of_pbs(letter: char, value: &str) -> Option<Vec<String>> {
    Some(vec![match letter {
        'a' => option("begin", value),
        'A' => option("account", value),
        'e' => option("error", value),
        'h' => "--hold".to_owned(),
        'J' | 't' => option("array", value),
        'l' => return Some(value.split(',').flat_map(resources).collect()),
        'm' if value.contains('n') => option("mail-type", "NONE"),
        'm' => {
            let events = [('b', "BEGIN"), ('e', "END"), ('a', "FAIL")];
            let named = events.into_iter().filter(|(letter, _)| value.contains(*letter));
            option("mail-type", &named.map(|(_, event)| event).collect::<Vec<_>>().join(","))
        }
        'M' => option("mail-user", value),
        'N' => option("job-name", value),
        'o' => option("output", value),
        'p' => option("nice", value),
        'q' => option("partition", value),
        'v' => option("export", value),
        'W' => match value.split_once('=') {
            Some(("depend", jobs)) => option("dependency", jobs),
            Some(("umask", _)) => return None,
            _ => return Some(Vec::new()),
        },
        _ => return None,
    }])
}

/// The options for one item of `#PBS -l`. Slurm skips the resources that it does not know.
fn resources(item: &str) -> Vec<String> {
    match item.split_once('=') {
        Some(("walltime" | "cput" | "pcput", time)) => vec![option("time", time)],
        Some(("nodes", parts)) => nodes(parts),
        _ => item.split(':').filter_map(resource).collect(),
    }
}

fn resource(part: &str) -> Option<String> {
    let (name, value) = part.split_once('=')?;
    let size = value.trim_end_matches(['b', 'B']).to_ascii_uppercase();
    Some(match name.to_ascii_lowercase().as_str() {
        "select" => option("nodes", value),
        "ncpus" => option("mincpus", value),
        "mpiprocs" => option("ntasks-per-node", value),
        "mem" => option("mem", &size),
        "file" => option("tmp", &size),
        "nice" => option("nice", value),
        "proc" => option("constraint", value),
        "naccelerators" => option("gres", &format!("gpu:{value}")),
        "accelerator" if value.eq_ignore_ascii_case("true") => option("gres", "gpu:1"),
        _ => return None,
    })
}

/// The options for a value such as `2:ppn=4`.
fn nodes(parts: &str) -> Vec<String> {
    let mut count = 0_u32;
    let mut each = 0_u32;
    let mut others = Vec::new();
    for part in parts.split([':', '+']) {
        match (part.parse(), part.split_once('=')) {
            (Ok(more), _) => count = count.saturating_add(more),
            (_, Some(("ppn", tasks))) => each = each.saturating_add(tasks.parse().unwrap_or(0)),
            (_, Some(("gpus", gpus))) => others.push(option("gres", &format!("gpu:{gpus}"))),
            _ => others.push(option("nodelist", part)),
        }
    }
    let nodes = (count > 0).then(|| format!("--nodes={count}"));
    let tasks = (each > 0).then(|| format!("--ntasks={}", each.saturating_mul(count.max(1))));
    nodes.into_iter().chain(tasks).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use crate::RunOptions;
    use crate::fields::batch::Submitter;
    use crate::script::parse_submitted;

    /// The refusal of a script with these lines from the second on.
    fn refusal(lines: &str, options: &[&str]) -> Option<String> {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let here = Submitter { options, directory: Some("/d".to_owned()), ..Submitter::default() };
        let text = format!("#!/bin/sh\n{lines}\ntrue\n");
        parse_submitted(text.as_bytes(), "a", true, &RunOptions::default(), &here)
            .err()
            .map(|it| it.to_string())
    }

    #[test]
    fn pbs_line_that_changes_the_job_is_refused_with_its_options() {
        for (lines, line, instead) in [
            ("#PBS -l nodes=2", 2, "`#SBATCH --nodes=2`"),
            ("#PBS -j oe\n#PBS -l nodes=2:ppn=4,mem=4gb", 3, "`#SBATCH --nodes=2 --ntasks=8 --mem=4G`"),
            ("#SBATCH -J a -N 1\n#PBS -N a\n#PBS -lselect=2", 4, "`#SBATCH --job-name=a --nodes=2`"),
            ("echo --ignore-pbs\n#PBS -t 1-4", 3, "`#SBATCH --array=1-4`"),
            ("#PBS -l nodes=2\n#BSUB -n 2,4", 3, "`#SBATCH --ntasks=4`"),
            ("#PBS is not used", 2, "`#SBATCH` lines"),
        ] {
            let error = refusal(lines, &[]).expect(lines);
            assert!(error.starts_with(&format!("a:{line}: ")) && error.contains(instead), "{lines}: {error}");
        }
    }

    #[test]
    fn pbs_line_without_an_effect_in_slurm_is_accepted() {
        let late = format!("{}#PBS -l nodes=2", "true\n".repeat(101));
        for (lines, options) in [
            ("#PBS -V -j oe -S /bin/sh\n#PBS -l vmem=4gb", &[][..]),
            ("#SBATCH -N 2 -t 60\n#PBS -l nodes=2,walltime=1:00:00", &[]),
            ("#SBATCH -N 2 --ntasks-per-node 4 --mem 4G\n#PBS -l nodes=2:ppn=4,mem=4gb", &[]),
            ("#SBATCH --ignore-pbs\n#PBS -l nodes=2", &[]),
            ("#PBS -l nodes=2", &["--ignore-pbs"]),
            ("#PBS -l nodes=2", &["--nodes=3"]),
            ("##PBS -l nodes=2\n # PBS", &[]),
            (late.as_str(), &[]),
        ] {
            assert_eq!(refusal(lines, options), None, "{lines}");
        }
    }
}
