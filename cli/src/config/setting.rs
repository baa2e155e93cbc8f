//! The definition of a setting: its key, flag, default and description, in one row.
//!
//! The merging of settings, `--help`, `--print-config` and `docs/src/reference/settings.md`
//! use the same rows, so a new setting needs one row in its section and one field in the struct
//! that it fills.

use clap::Arg;

/// One table of the TOML file.
#[derive(Debug, Clone, Copy)]
pub struct Section {
    /// Heading above the flags in `--help`. `None` for the general heading.
    pub heading: Option<&'static str>,
    pub settings: &'static [Setting],
}

impl Section {
    /// Name of the table, which all its settings have.
    pub fn name(&self) -> &'static str {
        self.settings.first().map_or("", |setting| setting.path().0)
    }
}

/// One setting of a daemon.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// Section and key, as in `store.url`.
    pub name: &'static str,
    pub kind: Kind,
    /// The flag and the name of its value, as in `--store-url URL`; [`NO_FLAG`] if there is none. A
    /// flag without a value switches the setting on.
    pub flag: &'static str,
    pub unset: Unset,
    /// Value in the printed configuration, as in a flag, if there is no default value.
    pub example: &'static str,
    /// Description for `--help` and the reference page, without a final full stop.
    pub help: &'static str,
    /// Adds properties to the flag that the other fields cannot describe, such as its possible values.
    pub arg: fn(Arg) -> Arg,
}

/// How the text of a variable or flag is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    Number,
    /// `true`, `false`, `1`, `0`.
    Switch,
    /// Separated by commas.
    List,
    /// `k=v,k=v`.
    Pairs,
}

/// Effect of a setting that is not given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unset {
    /// The setting is off or empty.
    Off,
    /// The setting has this value. A test compares it with the default in the code.
    Value(&'static str),
    /// The setting has the value that this phrase describes.
    Described(&'static str),
    /// The daemon does not start without the setting.
    Required,
}

/// Flag of settings that only the file and the environment have.
pub const NO_FLAG: &str = "";

pub const fn text(name: &'static str, flag: &'static str) -> Setting {
    Setting::new(name, flag, Kind::Text)
}

pub const fn number(name: &'static str, flag: &'static str) -> Setting {
    Setting::new(name, flag, Kind::Number)
}

pub const fn switch(name: &'static str, flag: &'static str) -> Setting {
    Setting::new(name, flag, Kind::Switch)
}

pub const fn list(name: &'static str, flag: &'static str) -> Setting {
    Setting::new(name, flag, Kind::List)
}

pub const fn pairs(name: &'static str, flag: &'static str) -> Setting {
    Setting::new(name, flag, Kind::Pairs)
}

impl Setting {
    const fn new(name: &'static str, flag: &'static str, kind: Kind) -> Self {
        Self { name, kind, flag, unset: Unset::Off, example: "", help: "", arg: std::convert::identity }
    }

    pub const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    pub const fn default(self, value: &'static str) -> Self {
        Self { unset: Unset::Value(value), ..self }
    }

    pub const fn default_is(self, phrase: &'static str) -> Self {
        Self { unset: Unset::Described(phrase), ..self }
    }

    pub const fn required(self) -> Self {
        Self { unset: Unset::Required, ..self }
    }

    pub const fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    pub const fn arg(self, arg: fn(Arg) -> Arg) -> Self {
        Self { arg, ..self }
    }

    /// Section and key.
    pub fn path(&self) -> (&'static str, &'static str) {
        self.name.split_once('.').unwrap_or((self.name, ""))
    }

    /// Name of the environment variable.
    pub fn variable(&self) -> String {
        format!("MUSTER_{}", self.name.replace('.', "_")).to_uppercase()
    }

    /// The flag without its dashes, and the name of its value. `None` if there is no flag.
    pub fn long(&self) -> Option<(&'static str, Option<&'static str>)> {
        let flag = self.flag.strip_prefix("--")?;
        Some(flag.split_once(' ').map_or((flag, None), |(long, value)| (long, Some(value))))
    }
}
