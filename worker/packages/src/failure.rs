//! Texts for users: how far a build is, why it has failed, and the hint for a task that lacks a module.
//! Installers have one exit code for all errors, so only their output shows whether another try can help.

use std::path::Path;

/// The file in the directory of an attempt that has an environment. It has the hint for a missing module.
pub const MARK: &str = ".packages";
/// The exit code of `build.sh` if the worker lacks something.
pub const WORKER_LACKS: i32 = 75;
const FILES: [&str; 5] = ["uv.lock", "poetry.lock", "requirements.txt", "environment.yml", "pyproject.toml"];
/// Maximum length of a line, in characters.
const LINE_MAX: usize = 400;
/// `build.sh` begins each of its steps with such a line.
const STEP: &str = "[muster] ";
/// How the lines of uv, pip and micromamba about their progress begin.
const PROGRESS: &str =
    "Resolved Download Building Built Prepared Install Collecting Updating Transaction Linking";
/// Errors of a network, an index or a machine, in lower case.
const PASSING: &str = "error sending request|request failed after|failed to fetch|failed to download `|\
    server error|too many requests|http error 5|returned error: 5|returned error: 429|timed out|timeout was|\
    connection re|connection ab|connection br|connection cl|connectionerror|failed to connect|unable to connect|\
    could not connect|not resolve host|name resolution|dns error|network is unreachable|retrying (retry|\
    max retries|all attempts to connect|download error|not loaded!|\
    early eof|no space left|input/output error|cannot allocate memory|\
    too many open files|failed: no such file or directory|python.h: no such file|cuda_home|\
    can't find rust compiler|git executable not found|permission denied (os|__cuda|__glibc|\
    for the current platform";

/// A text of the build in `root` as one line of limited length, without the paths of the worker.
pub fn one_line(text: &str, root: &Path) -> String {
    let root = root.to_string_lossy();
    let mut text = text.to_owned();
    for root in [format!("file://{}", root.replace(' ', "%20")), root.into_owned()] {
        text = text.replace(&format!("{root}/work/"), "./").replace(&format!("{root}/work"), ".");
        // Of other files, the name says enough.
        while let Some(start) = text.find(&format!("{root}/")) {
            let rest = &text[start + root.len()..];
            let path = rest.split(|c: char| c.is_whitespace() || "'\"`),".contains(c)).next().unwrap_or(rest);
            let end = start + root.len() + path.rfind('/').map_or(0, |slash| slash + 1);
            text.replace_range(start..end, "");
        }
    }
    shortened(&text)
}

/// The words of a text in one line of limited length.
pub fn shortened(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut chars: Vec<char> = words.chars().filter(|c| !c.is_control()).collect();
    if chars.len() > LINE_MAX {
        chars.splice(LINE_MAX / 2..chars.len() - LINE_MAX / 2, " … ".chars());
    }
    chars.into_iter().collect()
}

/// The last line in the log of a build that says what it does.
pub fn progress(log: &str, root: &Path) -> Option<String> {
    let is_progress =
        |line: &&str| line.starts_with(STEP) || PROGRESS.split(' ').any(|it| line.starts_with(it));
    let line = log.lines().map(str::trim).rfind(is_progress)?;
    Some(one_line(line.trim_start_matches(STEP), root).chars().take(100).collect())
}

pub(super) fn last_step(log: &str) -> &str {
    log.rfind(&format!("\n{STEP}")).map_or(log, |start| &log[start..])
}

/// Whether the same files may be built later, or on another worker.
pub fn may_pass(log: &str) -> bool {
    let log = last_step(log).to_lowercase();
    PASSING.split('|').any(|words| log.contains(words))
}

/// The line that explains the failure of the build in `root`.
pub fn reason(log: &str, root: &Path) -> String {
    let lines: Vec<&str> = last_step(log).lines().map(str::trim).collect();
    // Without a network, the error of pip only says that the package does not exist.
    let marks = ["error", "ERROR", "critical", "fatal", "×", "WARNING: Retrying (Retry(total=0"];
    let first = lines.iter().position(|line| marks.iter().any(|mark| line.starts_with(mark)));
    let error = &lines[first.unwrap_or(lines.len().saturating_sub(3))..];
    // The installer's own error only says that a program has failed.
    let of_compiler =
        error.iter().find(|line| line.contains(": error: ") || line.contains(": fatal error: "));
    let of_backend = || {
        let output = error.iter().skip_while(|line| **line != "[stderr]");
        output.filter(|line| line.starts_with("error")).last().or(output_end(error))
    };
    let inner = of_compiler.or_else(|| lines.iter().rfind(|line| is_exception(line))).or_else(of_backend);
    let text = if let Some(inner) = inner {
        let package =
            error.iter().find_map(|line| line.split_once("Failed to build `")?.1.split([' ', '`']).next());
        package.map_or_else(|| (*inner).to_owned(), |package| format!("{package}: {inner}"))
    } else {
        let own = error.iter().take_while(|line| !line.is_empty() && !line.starts_with("hint:"));
        own.copied().collect::<Vec<_>>().join(" ").replace(" cause: ", ": ")
    };
    let text = one_line(
        text.trim_start_matches("error: ")
            .trim_start_matches("ERROR: ")
            .trim_start_matches("error    libmamba "),
        root,
    );
    if log.contains("--index-strategy") {
        return format!(
            "{} (uv takes each package from the first index that has it; if you trust all indexes, set \
             UV_INDEX_STRATEGY=unsafe-best-match in the task's `env`)",
            text.trim_end_matches('.')
        );
    }
    text
}

/// The last line that uv quotes from the stderr of a build backend.
fn output_end<'a>(error: &'a [&'a str]) -> Option<&'a &'a str> {
    let output = error.iter().skip_while(|line| **line != "[stderr]").skip(1);
    output.take_while(|line| !line.starts_with("hint:")).filter(|line| !line.is_empty()).last()
}

fn is_exception(line: &str) -> bool {
    let name = line.split_once(": ").map_or("", |(name, _)| name);
    !name.contains(' ') && (name.ends_with("Error") || name.ends_with("Exception"))
}

/// A line for the log of a failed attempt, if its fatal `error` is the lack of a module. `root` is the
/// directory of the attempt, and `work` its working directory.
pub fn remark(root: &Path, work: &Path, error: &str) -> Option<String> {
    let module =
        error.rsplit_once("No module named ")?.1.split_whitespace().next()?.trim_matches(['\'', ')']);
    let hint = if module == "muster" {
        "Python finds `muster.task` through PYTHONPATH, so extend that variable (`PYTHONPATH=src:$PYTHONPATH`) \
         and use neither -I nor -E; the package with this name on PyPI is another project"
            .to_owned()
    } else if module.starts_with("muster.") {
        "the module does not exist, or the task's own package `muster` hides that of Muster".to_owned()
    } else if let Ok(hint) = read_mark(root) {
        // A package with the name of a project's file is a stranger's code.
        format!(
            "if `{module}` is your own code, check that `code` lists it, that it is not ignored, and that it is on \
             PYTHONPATH; only if it is from a package: {hint}"
        )
    } else {
        let file = FILES.iter().find(|file| work.join(file).exists())?;
        format!("`--packages {file}` (`packages: {file}` in a task) installs what this file lists")
    };
    Some(format!("[muster] hint: {hint}"))
}

/// A task in a container without isolation can replace the file.
fn read_mark(root: &Path) -> std::io::Result<String> {
    use std::io::Read;
    use std::os::unix::fs::OpenOptionsExt;
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = std::fs::File::options().read(true).custom_flags(flags).open(root.join(MARK))?;
    let hint = shortened(&std::io::read_to_string(file.take(4_096))?);
    // The mark of an agent of 0.3.0 is empty.
    Ok(if hint.is_empty() {
        "add the package of this module to the file in `packages`".to_owned()
    } else {
        hint
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_fail_with_the_line_that_explains_it() {
        let backend =
            "error: Failed to build `p @ file:///w/1/work`\n  cause: The backend failed\n\n[stderr]\n";
        for (log, expected, passes) in [
            (
                "Using Python\nerror: No solution\n  cause: no a\x1b\n\nhint: b".to_owned(),
                "No solution: no a",
                false,
            ),
            (
                format!("{backend}Traceback\n  LookupError: no /w/1/work/.git\nmore"),
                "p: LookupError: no ./.git",
                false,
            ),
            (format!("{backend}x.c:1: error: y\nerror: Command gcc"), "p: x.c:1: error: y", false),
            (format!("{backend}see /w/1/scratch/a/b.log\n\nhint: c"), "p: see b.log", false),
            ("error: Failed to fetch: a\n  cause: 503".to_owned(), "Failed to fetch: a: 503", true),
            ("error: Failed to fetch: a\n[muster] next\nERROR: b".to_owned(), "b", false),
        ] {
            assert_eq!((reason(&log, Path::new("/w/1")).as_str(), may_pass(&log)), (expected, passes));
        }
        assert_eq!(shortened(&"é".repeat(5_000)).chars().count(), LINE_MAX + 3);
        assert!(
            reason("error: a\n\nhint: use --index-strategy", Path::new("/w")).contains("UV_INDEX_STRATEGY")
        );
    }

    #[test]
    fn packages_are_suggested_for_a_missing_module() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path();
        let work = root.join("work");
        std::fs::create_dir_all(&work).unwrap();
        let missing = "ModuleNotFoundError: No module named 'a'";
        assert_eq!(remark(root, &work, missing), None);
        std::fs::write(work.join("uv.lock"), "").unwrap();
        assert!(remark(root, &work, missing).unwrap().contains("--packages uv.lock"));
        assert_eq!(remark(root, &work, "KeyError: 'a'"), None);
        std::fs::write(root.join(MARK), "").unwrap();
        assert!(
            remark(root, &work, missing)
                .unwrap()
                .contains("if `a` is your own code, check that `code` lists it")
        );
        assert!(
            remark(root, &work, "ModuleNotFoundError: No module named 'muster'")
                .unwrap()
                .contains("PYTHONPATH")
        );
    }
}
