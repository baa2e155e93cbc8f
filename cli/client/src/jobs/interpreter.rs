//! The program that runs a script, for a hint about a script that is not executable.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Maximum length of a `#!` line.
const LINE_MAX: u64 = 256;

/// Interpreters by the end of the name of a script.
const BY_NAME: [(&str, &str); 7] = [
    (".sh", "sh"),
    (".py", "python3"),
    (".bash", "bash"),
    (".pl", "perl"),
    (".rb", "ruby"),
    (".js", "node"),
    (".R", "Rscript"),
];

/// The interpreter of a script: that of its `#!` line if the script is also here, else by its name, else
/// `sh`.
pub fn of(script: &str) -> String {
    first_line(Path::new(script))
        .and_then(|line| of_line(&line).map(str::to_owned))
        .unwrap_or_else(|| by_name(script).unwrap_or("sh").to_owned())
}

/// `None` unless the name is that of a script.
pub fn by_name(script: &str) -> Option<&'static str> {
    BY_NAME.iter().find(|(end, _)| script.ends_with(end)).map(|(_, name)| *name)
}

/// The beginning of a file up to the end of its first line. `None` if it is not a readable file.
fn first_line(script: &Path) -> Option<String> {
    // To open a named pipe would wait for its writer.
    if !script.is_file() {
        return None;
    }
    let mut start = Vec::new();
    File::open(script).ok()?.take(LINE_MAX).read_to_end(&mut start).ok()?;
    String::from_utf8_lossy(&start).lines().next().map(str::to_owned)
}

/// The interpreter in a line such as `#!/usr/bin/env python3` or `#!/bin/bash -e`.
fn of_line(line: &str) -> Option<&str> {
    let mut words = line.strip_prefix("#!")?.split_whitespace();
    let program = words.next()?.rsplit('/').next()?;
    let program = if program == "env" {
        words.find(|word| !word.starts_with('-') && !word.contains('='))?
    } else {
        program
    };
    (!program.is_empty()).then_some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpreter_is_that_of_the_first_line_or_of_the_name() {
        for (line, program) in [
            ("#!/usr/bin/env python3", Some("python3")),
            ("#!/usr/bin/env -S A=1 python3 -u", Some("python3")),
            ("#! /bin/bash -e", Some("bash")),
            ("#!/usr/bin/env", None),
            ("#!", None),
            ("import os", None),
        ] {
            assert_eq!(of_line(line), program, "{line}");
        }
        let script = std::env::temp_dir().join(format!("muster-script-{}.py", std::process::id()));
        std::fs::write(&script, "#!/opt/conda/bin/pypy3\nimport os\n").unwrap();
        assert_eq!(of(&script.display().to_string()), "pypy3");
        std::fs::remove_file(&script).unwrap();
        assert_eq!(of(&script.display().to_string()), "python3");
        assert_eq!(of("/no/such/run.sh"), "sh");
    }
}
