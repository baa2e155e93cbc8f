//! Asks for a value on the terminal without showing what is typed.

use muster_client::failure::Failure;
use muster_client::interrupt::Interrupt;
use muster_client::output;
use muster_model::access::secret::SecretValue;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};
use std::io::stdin;
use std::os::fd::AsFd;

/// So soon after Enter comes only the next line of a pasted text, ms.
const PASTED_WITHIN: u16 = 100;

/// A terminal that shows nothing of what is typed, until this value ends.
struct Hidden {
    before: Termios,
}

impl Hidden {
    fn new() -> Result<Self, Errno> {
        let before = tcgetattr(stdin())?;
        let mut hidden = before.clone();
        // Without ICANON, the system does not cut a line after 4095 bytes. Without ISIG, Ctrl-C cannot end
        // this process before the terminal is restored.
        hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG);
        hidden.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        hidden.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        tcsetattr(stdin(), SetArg::TCSAFLUSH, &hidden)?;
        Ok(Self { before })
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        // What was typed and not read must not get to the shell.
        let _ = tcsetattr(stdin(), SetArg::TCSAFLUSH, &self.before);
    }
}

/// What ends the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Enter,
    Cancel,
}

/// Asks for the value of a secret. Ctrl-C ends the process.
///
/// # Errors
/// The terminal cannot be read, or the value has several lines.
pub fn ask(name: &str) -> Result<SecretValue, Failure> {
    let failed = |error: Errno| Failure::new("IO", format!("cannot read from the terminal: {error}"));
    let hidden = Hidden::new().map_err(failed)?;
    output::talk(&format!("type or paste the value of secret {name}, which is not shown, and press Enter"));
    let (mut value, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let length = match nix::unistd::read(stdin(), &mut buffer) {
            Err(Errno::EINTR) => continue,
            read => read.map_err(failed)?,
        };
        let mut typed = buffer[..length].iter();
        let end = typed.find_map(|byte| press(&mut value, *byte));
        match end {
            None if length > 0 => {}
            Some(End::Cancel) => {
                drop(hidden);
                return Err(Failure::silent(Interrupt::Signal(Signal::SIGINT).end_process()));
            }
            Some(End::Enter) | None => {
                if typed.next().is_some() || has_more() {
                    return Err(Failure::new("INVALID", "the value has several lines")
                        .hint(format!("write it to a file: muster secret set {name} --from-file FILE")));
                }
                return Ok(SecretValue::new(value));
            }
        }
    }
}

/// What a typed byte does to the value.
fn press(value: &mut Vec<u8>, byte: u8) -> Option<End> {
    const CTRL_C: u8 = 3;
    const CTRL_D: u8 = 4;
    const CTRL_U: u8 = 21;
    const BACKSPACE: [u8; 2] = [8, 127];
    match byte {
        b'\n' | b'\r' | CTRL_D => return Some(End::Enter),
        CTRL_C => return Some(End::Cancel),
        CTRL_U => value.clear(),
        // The last character, which can have several bytes.
        byte if BACKSPACE.contains(&byte) => while value.pop().is_some_and(|last| last & 0xC0 == 0x80) {},
        byte => value.push(byte),
    }
    None
}

/// Whether more input comes at once.
fn has_more() -> bool {
    let stdin = stdin();
    let mut waiting = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    poll(&mut waiting, PollTimeout::from(PASTED_WITHIN)).is_ok_and(|ready| ready > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_value_can_be_corrected_until_enter() {
        let typed = |text: &str| {
            let mut value = Vec::new();
            let end = text.bytes().find_map(|byte| press(&mut value, byte));
            (String::from_utf8(value).expect("whole characters"), end)
        };
        assert_eq!(typed("hf_ab\u{7f}c\n"), ("hf_ac".to_owned(), Some(End::Enter)));
        assert_eq!(typed("hé\u{7f}\u{8}\u{7f}x\r"), ("x".to_owned(), Some(End::Enter)));
        assert_eq!(typed("wrong\u{15}right"), ("right".to_owned(), None));
        assert_eq!(typed("hf\u{3}"), ("hf".to_owned(), Some(End::Cancel)));
    }
}
