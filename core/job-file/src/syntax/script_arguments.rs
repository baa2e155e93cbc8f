//! Arguments of a script, which `sbatch` accepts after its name. A job has no field for them, so they are set in
//! the first command of the script.

use crate::error::{SpecCode, SpecError};
use muster_model::values::shell::in_quotes;

/// Shells with `set -- WORD…`.
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "zsh", "ksh", "mksh"];

/// The script with these arguments as `$1`, `$2` and so on. Lines keep their numbers.
///
/// # Errors
/// The script is for another program than a shell.
pub(crate) fn with_arguments(text: &str, arguments: &[String]) -> Result<String, SpecError> {
    if arguments.is_empty() {
        return Ok(text.to_owned());
    }
    let (first, rest) = match text.split_once('\n') {
        Some((first, rest)) if first.starts_with("#!") => (first, rest),
        _ => ("", text),
    };
    let program = interpreter(first);
    let words: Vec<String> = arguments.iter().map(|word| in_quotes(word)).collect();
    let words = words.join(" ");
    if !SHELLS.contains(&program) {
        let message = format!("only a script for a shell can have arguments, and not one for {program}");
        let hint = format!(
            "run the program itself, as in `muster run --workdir . -- {program} SCRIPT {words}`, or set the \
             values in the script"
        );
        return Err(SpecError::new(SpecCode::InvalidDirective, message).hint(hint));
    }
    let end = if first.is_empty() { "" } else { "\n" };
    Ok(format!("{first}{end}set -- {words}; {rest}"))
}

/// The program in a line such as `#!/usr/bin/env bash` or `#!/bin/bash -l`. `sh` without such a line.
fn interpreter(line: &str) -> &str {
    let mut words = line.trim_start_matches("#!").split_whitespace();
    let Some(program) = words.next().and_then(|path| path.rsplit('/').next()) else { return "sh" };
    if program != "env" {
        return program;
    }
    words.find(|word| !word.starts_with('-') && !word.contains('=')).unwrap_or("sh")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_arguments_are_set_before_the_first_command() {
        let arguments = ["0.1".to_owned(), "it's $x".to_owned()];
        for (text, expected) in [
            (
                "#!/bin/bash -l\n#SBATCH -c 2\necho $1\n",
                "#!/bin/bash -l\nset -- '0.1' 'it'\\''s $x'; #SBATCH -c 2\necho $1\n",
            ),
            ("#SBATCH -c 2\necho $1\n", "set -- '0.1' 'it'\\''s $x'; #SBATCH -c 2\necho $1\n"),
        ] {
            assert_eq!(with_arguments(text, &arguments).as_deref(), Ok(expected));
            assert_eq!(with_arguments(text, &[]).as_deref(), Ok(text));
        }
    }

    #[test]
    fn script_for_another_program_has_no_arguments() {
        for (line, program) in [
            ("#!/usr/bin/env -S python3 -u", "python3"),
            ("#!/opt/conda/bin/python", "python"),
            ("#! /usr/bin/perl", "perl"),
        ] {
            let error = with_arguments(&format!("{line}\nprint(1)\n"), &["1".to_owned()]).expect_err(line);
            assert!(error.message.ends_with(&format!("for {program}")), "{error}");
        }
    }
}
