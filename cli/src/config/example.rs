//! The configuration of a daemon as a commented file, for `--print-config`. It has every setting,
//! from the same definition as `--help` and the reference page.

use super::flags::Settings;
use super::layers::value;
use super::setting::{Kind, Setting, Unset};
use std::fmt::Write;
use toml::{Table, Value};

/// Width of the comments.
const WIDTH: usize = 100;

/// The file. The settings in `set` are in effect. All others are behind `#`, without a space, so
/// that editors and scripts can tell them from the descriptions.
#[must_use]
pub fn text<T: Settings>(set: &Table) -> String {
    let (command, version) = (T::COMMAND, env!("CARGO_PKG_VERSION"));
    let mut text = format!("# Configuration of `muster {command}`, version {version}.\n#\n");
    comment(
        &mut text,
        "A setting behind `#` has no effect. Its value is the default, or an example if the description names \
         another default. Each setting is also an environment variable, and most are flags; flags override \
         variables, which override this file.",
    );
    text.push_str("#\n");
    let check = format!("Check the file after a change: muster {command} --config FILE --check-config");
    comment(&mut text, &check);
    for section in T::SECTIONS {
        let _ = writeln!(text, "\n[{}]", section.name());
        for setting in section.settings {
            let (section, key) = setting.path();
            let known = set.get(section).and_then(Value::as_table).and_then(|section| section.get(key));
            text.push('\n');
            comment(&mut text, &description(setting));
            let _ = match known {
                Some(known) => writeln!(text, "{key} = {known}"),
                None => writeln!(text, "#{key} = {}", shown(setting)),
            };
        }
    }
    let is_section = |name: &str| T::SECTIONS.iter().any(|section| section.name() == name);
    let others = set.iter().filter(|(name, _)| !is_section(name));
    let others: Table = others.map(|(name, value)| (name.clone(), value.clone())).collect();
    if others.is_empty() {
        text.push_str(T::TABLES);
    } else {
        let _ = write!(text, "\n{}", toml::to_string(&others).unwrap_or_default());
    }
    text
}

/// The description of a setting, with its default if that is no value.
fn description(setting: &Setting) -> String {
    let help = setting.help;
    match setting.unset {
        Unset::Required => format!("{help}. Required."),
        Unset::Described(default) => format!("{help}. Default: {default}."),
        Unset::Off if setting.kind != Kind::Switch => format!("{help}. Default: none."),
        Unset::Off | Unset::Value(_) => format!("{help}."),
    }
}

/// The default of a setting, or an example, in the form of the file.
fn shown(setting: &Setting) -> String {
    let text = match setting.unset {
        Unset::Value(default) => default,
        _ => setting.example,
    };
    value(setting.kind, &[text.to_owned()]).map_or_else(|_| text.to_owned(), |value| value.to_string())
}

/// Adds a comment of lines that fit [`WIDTH`].
fn comment(text: &mut String, words: &str) {
    let mut width = 0;
    for word in words.split_whitespace() {
        let length = word.chars().count();
        if width == 0 || width + 1 + length > WIDTH {
            text.push_str(if width == 0 { "#" } else { "\n#" });
            width = 1;
        }
        text.push(' ');
        text.push_str(word);
        width += 1 + length;
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::coordinator::CoordinatorFile;
    use crate::config::flags::Flags;
    use crate::config::layers::merge;
    use crate::config::worker::WorkerFile;

    /// The file with all its settings in effect.
    fn in_effect(text: &str) -> String {
        let is_setting = |rest: &&str| !rest.is_empty() && !rest.starts_with(' ');
        let lines = text.lines().map(|line| line.strip_prefix('#').filter(is_setting).unwrap_or(line));
        lines.fold(String::new(), |text, line| text + line + "\n")
    }

    #[test]
    fn printed_configuration_has_a_valid_value_for_every_setting() {
        fn check<T: Settings>() {
            for setting in T::all() {
                let has_value = matches!(setting.unset, Unset::Value(_)) || setting.kind == Kind::Switch;
                assert!(has_value || !setting.example.is_empty(), "{} needs an `.example(…)`", setting.name);
            }
            let all = in_effect(&text::<T>(&Table::new()));
            if let Err(error) = toml::from_str::<T>(&all) {
                panic!("{error}\n{all}");
            }
        }
        check::<CoordinatorFile>();
        check::<WorkerFile>();
        check::<crate::config::gateway::GatewayFile>();
    }

    #[test]
    fn printed_configuration_can_be_read_again() {
        let words =
            ["--data-dir", "/d", "--join", "a:1,b:2", "--label", "zone=eu1", "--cpus", "2.5", "--spot"];
        let given = merge(None, &Flags::<WorkerFile>::typed(&words), std::iter::empty()).unwrap();
        let text = text::<WorkerFile>(&given.table);
        for line in [
            "\njoin = [\"a:1\", \"b:2\"]\n",
            "\nspot = true\n",
            "\n#pool = \"default\"\n",
            "\n[tls]\n\n# CA ",
        ] {
            assert!(text.contains(line), "{line:?}: {text}");
        }
        assert!(text.lines().all(|line| !line.starts_with("# ") || line.chars().count() <= WIDTH), "{text}");
        let file = std::env::temp_dir().join(format!("muster-example-{}.toml", std::process::id()));
        std::fs::write(&file, &text).unwrap();
        let read = merge(Some(&file), &Flags::<WorkerFile>::typed(&[]), std::iter::empty()).unwrap();
        std::fs::remove_file(&file).unwrap();
        assert_eq!(read.settings, given.settings);
    }

    #[test]
    fn printed_configuration_keeps_the_pools() {
        let set: Table = "[coordinator]\ndata_dir = 'c1'\n[[pool]]\nname = 'a'\nmax = 2\n".parse().unwrap();
        let text = text::<CoordinatorFile>(&set);
        let read: CoordinatorFile = toml::from_str(&text.replace("\n[tls]\n", "\n")).unwrap();
        assert_eq!((read.pool.len(), read.pool[0].name.as_str()), (1, "a"));
        assert!(!text.contains("#[[pool]]"), "{text}");
    }
}
