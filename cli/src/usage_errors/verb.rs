//! Finds the command that a command line names. The values of options are no commands, although
//! they can have the same names, as in `muster --context dev logs`.

use clap::{Arg, Command};

/// A command of a command line.
pub struct Verb<'c> {
    /// The definition of the whole program, whose options are valid with every command.
    program: &'c Command,
    /// That of the command, or of the program if the line names no command.
    pub definition: &'c Command,
    /// Such as `worker` and `list`.
    pub names: Vec<&'c str>,
    /// Position of the first word after the names.
    pub end: usize,
}

impl<'c> Verb<'c> {
    /// `words`: the command line, which begins with the name of the program.
    pub fn of(program: &'c Command, words: &[String]) -> Self {
        let mut verb = Self { program, definition: program, names: Vec::new(), end: 1 };
        let mut at = 1;
        while let Some(word) = words.get(at).filter(|word| *word != "--") {
            at += 1;
            if word.starts_with('-') {
                at += usize::from(verb.takes_next_word(word));
            } else if let Some(next) = verb.definition.find_subcommand(word) {
                verb.definition = next;
                verb.names.push(next.get_name());
                verb.end = at;
            } else {
                break;
            }
        }
        verb
    }

    /// The first name, such as `worker` for `muster worker list`. Empty without a command.
    pub fn first(&self) -> &'c str {
        self.names.first().copied().unwrap_or_default()
    }

    /// Such as `muster worker list`.
    pub fn path(&self) -> String {
        self.names.iter().fold("muster".to_owned(), |path, name| format!("{path} {name}"))
    }

    /// The options and arguments that are valid here.
    pub fn arguments(&self) -> impl Iterator<Item = &'c Arg> {
        self.definition.get_arguments().chain(self.program.get_arguments())
    }

    /// The definition of an option such as `--gpus` or `-e`. `None` if the word is no option here.
    pub fn option(&self, word: &str) -> Option<&'c Arg> {
        let short = word.chars().nth(1).filter(|_| word.starts_with('-') && word.chars().count() == 2);
        let is_it = |arg: &&Arg| match word.strip_prefix("--") {
            Some(long) => arg.get_long() == Some(long),
            None => short.is_some() && arg.get_short() == short,
        };
        self.arguments().find(is_it)
    }

    /// Whether the next word is the value of this option. Otherwise the option has none, or ends
    /// with it.
    pub fn takes_next_word(&self, option: &str) -> bool {
        self.option(option).is_some_and(|arg| arg.get_action().takes_values())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verb_is_never_the_value_of_an_option() {
        let program = crate::args::command();
        for (line, path, end) in [
            ("muster --context dev logs", "muster logs", 4),
            ("muster --context=dev logs", "muster logs", 3),
            ("muster --address run,show ps --limit 3", "muster ps", 4),
            ("muster --context worker", "muster", 1),
            ("muster worker --name drain", "muster worker", 2),
            ("muster worker drain --context dev w1", "muster worker drain", 3),
            ("muster ps -n 5", "muster ps", 2),
            ("muster run -- muster logs", "muster run", 2),
            ("muster frobnicate logs", "muster", 1),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let verb = Verb::of(&program, &words);
            assert_eq!((verb.path().as_str(), verb.end), (path, end), "{line}");
        }
    }
}
