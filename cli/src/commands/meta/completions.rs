//! `muster completions SHELL`.

use clap_complete::Shell;
use muster_client::failure::{DONE, Done};
use muster_client::output;

/// Prints the completion script for a shell.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  muster completions bash > ~/.local/share/bash-completion/completions/muster"
)]
pub struct Args {
    /// Shell to complete in.
    #[arg(value_enum, value_name = "SHELL")]
    shell: Shell,
}

impl Args {
    /// # Errors
    /// stdout is closed.
    pub fn run(self) -> Done {
        output::bytes(&script(self.shell))?;
        Ok(DONE)
    }
}

/// The beginning of the loop in which the script for bash finds the command.
const LOOP: &str = "    for i in \"${COMP_WORDS[@]:0:COMP_CWORD}\"\n    do\n";
/// Skips the value of an option that is valid with every command. Otherwise, the script takes it
/// for a command, as in `muster --context dev logs`. `OPTIONS` is replaced. Bash splits a word at
/// `=`.
const SKIP: &str = "        if [[ -n \"${value}\" ]]; then
            [[ \"${i}\" == \"=\" ]] || value=\"\"
            continue
        fi
        case \"${i}\" in
            OPTIONS)
                value=1
                continue
                ;;
        esac
";

fn script(shell: Shell) -> Vec<u8> {
    let (mut command, mut text) = (crate::args::command(), Vec::new());
    clap_complete::generate(shell, &mut command, "muster", &mut text);
    if shell != Shell::Bash {
        return text;
    }
    let options = command.get_arguments().filter(|arg| arg.get_action().takes_values());
    let options: Vec<String> = options.filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
    let skip = SKIP.replace("OPTIONS", &options.join("|"));
    let begin = format!("    local value=\"\"\n{LOOP}{skip}");
    String::from_utf8_lossy(&text).replace(LOOP, &begin).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::process::{Command, Stdio};

    #[test]
    fn bash_completes_a_command_after_a_context_with_the_name_of_another_one() {
        for context in ["--context dev", "--context = dev"] {
            let mut bash = Command::new("bash");
            let mut bash = bash.arg("--norc").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let complete = format!(
                "COMP_WORDS=(muster {context} logs --tai); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
                 _muster muster --tai logs; echo \"${{COMPREPLY[@]}}\"\n"
            );
            let input = [script(Shell::Bash), complete.into_bytes()].concat();
            bash.stdin.take().unwrap().write_all(&input).unwrap();
            let output = bash.wait_with_output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), "--tail\n", "{context}");
        }
    }
}
