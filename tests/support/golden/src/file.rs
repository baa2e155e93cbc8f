//! [`Golden`]: one file of golden bytes, and the samples that are compared with it.

use crate::hex;
use muster_format::{Decode, Encode, Reader, Writer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Set to `1`, it adds missing lines to the files.
const WRITE: &str = "MUSTER_WRITE_GOLDEN";

/// How a type is written and read, where it is not plain postcard.
pub struct Codec<T> {
    pub encode: fn(&T) -> Vec<u8>,
    /// Or why the bytes are refused.
    pub decode: fn(&[u8]) -> Result<T, String>,
}

/// One file of golden bytes. [`Golden::finish`] reports everything that differs at once.
pub struct Golden {
    path: PathBuf,
    /// Names and hexadecimal digits, as released.
    released: Vec<(String, String)>,
    names: BTreeSet<String>,
    missing: Vec<(String, String)>,
    faults: Vec<String>,
}

impl Golden {
    /// The file `golden/FAMILY.txt` of the tested crate, whose directory is the working directory of
    /// its tests.
    ///
    /// # Panics
    /// If the file cannot be read or has a line of another form.
    #[must_use]
    pub fn open(family: &str) -> Self {
        let path = Path::new("golden").join(family).with_extension("txt");
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => panic!("cannot read {}: {error}", path.display()),
        };
        let released = text.lines().map(|line| {
            let (name, bytes) = line.split_once("  ").unwrap_or_else(|| panic!("no bytes in line {line:?}"));
            (name.to_owned(), bytes.to_owned())
        });
        let released = released.collect();
        Self { path, released, names: BTreeSet::new(), missing: Vec::new(), faults: Vec::new() }
    }

    /// Checks a value in both formats. The line of the tagged one ends with `@3`. The positional bytes are only
    /// read and hashed today.
    pub fn value<T: Serialize + DeserializeOwned + Encode + Decode>(&mut self, name: &str, sample: &T) {
        let tagged = Codec::<T> {
            encode: |value| Writer::append(Vec::new(), value),
            decode: |bytes| Reader::whole(bytes).map_err(|error| error.to_string()),
        };
        self.coded(&format!("{name}@3"), sample, &tagged);
        // An added variant has no positional form.
        if let Ok(bytes) = postcard::to_vec(sample) {
            self.positional(name, sample);
            let read = (tagged.decode)(&(tagged.encode)(sample));
            assert_eq!(read.map(|read| encode(&read)), Ok(bytes), "{name} changes in the tagged format");
        }
    }

    /// Checks each sample of an enum in both formats; `named` is the result of [`variants!`](crate::variants).
    pub fn variants<T: Serialize + DeserializeOwned + Encode + Decode>(
        &mut self,
        kind: &str,
        named: &[(impl AsRef<str>, T)],
    ) {
        lines(kind, named).for_each(|(name, sample)| self.value(&name, sample));
    }

    /// Checks a value that is only written as plain postcard.
    pub fn positional<T: Serialize + DeserializeOwned>(&mut self, name: &str, sample: &T) {
        self.coded(name, sample, &Codec { encode, decode });
    }

    /// The same for each sample of an enum.
    pub fn positional_variants<T: Serialize + DeserializeOwned>(
        &mut self,
        kind: &str,
        named: &[(impl AsRef<str>, T)],
    ) {
        self.coded_variants(kind, named, &Codec { encode, decode });
    }

    /// Checks each sample of an enum that has an encoding of its own.
    pub fn coded_variants<T>(&mut self, kind: &str, named: &[(impl AsRef<str>, T)], codec: &Codec<T>) {
        lines(kind, named).for_each(|(name, sample)| self.coded(&name, sample, codec));
    }

    /// Checks a value with its own encoding: today's bytes must equal the released ones, and the released
    /// ones must be read as the sample. Bytes are compared, because not every type can be compared.
    pub fn coded<T>(&mut self, name: &str, sample: &T, codec: &Codec<T>) {
        let bytes = (codec.encode)(sample);
        let Some(released) = self.compare(name, &bytes) else { return };
        match (codec.decode)(&released) {
            Ok(read) if (codec.encode)(&read) == bytes => {}
            Ok(_) => self.fault(name, "its released bytes are read as another value"),
            Err(error) => self.fault(name, &format!("its released bytes cannot be read: {error}")),
        }
    }

    /// Checks a value whose bytes may change with a library, such as compressed data: the released bytes
    /// must be read as the sample.
    pub fn readable<T>(&mut self, name: &str, sample: &T, codec: &Codec<T>) {
        let bytes = (codec.encode)(sample);
        let released =
            self.line(name).map_or_else(|| bytes.clone(), |line| hex::read(line).unwrap_or_default());
        if (codec.decode)(&released).is_ok_and(|read| (codec.encode)(&read) == bytes) {
            let _ = self.compare(name, &released);
        } else {
            self.names.insert(name.to_owned());
            self.fault(name, "its released bytes are not read as its sample");
        }
    }

    /// Checks bytes that are only compared, such as hashes and keys.
    pub fn bytes(&mut self, name: &str, bytes: &[u8]) {
        let _ = self.compare(name, bytes);
    }

    /// Reports what differs, after all samples. With `MUSTER_WRITE_GOLDEN=1` the missing lines are added.
    ///
    /// # Panics
    /// If a sample differs from its line, a line has no sample, or a sample has no line.
    pub fn finish(mut self) {
        let stale: Vec<String> = self
            .released
            .iter()
            .filter(|(name, _)| !self.names.contains(name))
            .map(|(name, _)| name.clone())
            .collect();
        for name in stale {
            self.fault(&name, "its sample is gone, so nothing shows that released data can still be read");
        }
        if std::env::var(WRITE).is_ok_and(|value| value == "1") {
            self.write_missing();
        } else {
            for (name, _) in std::mem::take(&mut self.missing) {
                self.faults.push(format!(
                    "{name}: it has no golden bytes yet. Add them with `{WRITE}=1 cargo test golden`"
                ));
            }
        }
        let path = self.path.display();
        assert!(self.faults.is_empty(), "{path}:\n{}", self.faults.join("\n"));
    }

    /// The released bytes, if today's are the same.
    fn compare(&mut self, name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        assert!(self.names.insert(name.to_owned()), "two samples are called {name}");
        let digits = hex::write(bytes);
        let Some(released) = self.line(name).map(str::to_owned) else {
            self.missing.push((name.to_owned(), digits));
            return None;
        };
        let Some(read) = hex::read(&released) else {
            self.fault(name, "its line is not hexadecimal");
            return None;
        };
        if released != digits {
            let difference = format!("its layout changed\n  released {released}\n  today    {digits}");
            self.fault(name, &difference);
            return None;
        }
        Some(read)
    }

    fn line(&self, name: &str) -> Option<&str> {
        self.released.iter().find(|(of, _)| of == name).map(|(_, digits)| digits.as_str())
    }

    fn fault(&mut self, name: &str, what: &str) {
        self.faults.push(format!(
            "{name}: {what}\n  Released data would be misread or refused. Restore the layout, and add the new field or variant at the end."
        ));
    }

    fn write_missing(&self) {
        if self.missing.is_empty() {
            return;
        }
        let mut text = String::new();
        for (name, digits) in self.released.iter().chain(&self.missing) {
            let _ = writeln!(text, "{name}  {digits}");
        }
        let folder = self.path.parent().unwrap_or(Path::new("."));
        let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&self.path, text));
        written.unwrap_or_else(|error| panic!("cannot write {}: {error}", self.path.display()));
    }
}

/// The samples with the names of their lines.
fn lines<'a, T>(kind: &str, named: &'a [(impl AsRef<str>, T)]) -> impl Iterator<Item = (String, &'a T)> {
    named.iter().enumerate().map(move |(position, (variant, sample))| {
        let variant = variant.as_ref();
        let number = 1 + named[..position].iter().filter(|(before, _)| before.as_ref() == variant).count();
        let suffix = if number > 1 { format!(".{number}") } else { String::new() };
        (format!("{kind}.{variant}{suffix}"), sample)
    })
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("a sample encodes")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes are left over", rest.len())),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn golden(lines: &[(&str, &str)]) -> Golden {
        let mut golden = Golden::open("none");
        golden.released = lines.iter().map(|(name, hex)| ((*name).to_owned(), (*hex).to_owned())).collect();
        golden
    }

    #[test]
    fn equal_bytes_pass() {
        let mut golden = golden(&[("pair", "0107"), ("pair@3", "82f507")]);
        golden.value("pair", &(true, 7_u8));
        golden.finish();
    }

    #[test]
    #[should_panic(expected = "pair: its layout changed")]
    fn a_new_field_is_a_fault() {
        let mut golden = golden(&[("pair", "0107")]);
        golden.value("pair", &(true, 7_u8, 9_u8));
        golden.finish();
    }

    #[test]
    #[should_panic(expected = "old: its sample is gone")]
    fn a_line_without_a_sample_is_a_fault() {
        golden(&[("old", "01")]).finish();
    }
}
