//! The terminal of `muster top`: raw mode, keys, and the cells that have changed.

use super::view::Key;
use muster_client::failure::Failure;
use muster_client::output::capture;
use muster_client::output::screen::{self, Screen};
use nix::sys::termios::{self, SetArg, Termios};
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Modifier};
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Read, Write};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// Switches to the second screen, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[0m\x1b[?25h\x1b[?1049l";

/// # Errors
/// stdin or stdout is no terminal.
pub fn check() -> Result<(), Failure> {
    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        return Ok(());
    }
    Err(Failure::usage("`muster top` needs a terminal")
        .hint("`muster ps`, `muster workers` and `muster gpus` print the same tables"))
}

/// The terminal while it is used. Dropping this value restores it.
pub struct Terminal {
    before: Termios,
    shown: Buffer,
}

impl Terminal {
    pub fn open() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        // Messages would be written over the tables.
        capture::begin();
        let terminal = Self { before, shown: Buffer::empty(Rect::ZERO) };
        write(ENTER).map(|()| terminal)
    }

    /// Shows what `draw` paints.
    pub fn show(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        let Screen { width, colour } = Screen::stdout();
        let size = |cells: Option<usize>, default: usize| cells.unwrap_or(default).min(1_000) as u16;
        let area = Rect::new(0, 0, size(width, 80), size(screen::height(), 24));
        let mut out = String::new();
        if area != self.shown.area {
            out.push_str("\x1b[0m\x1b[2J");
            self.shown = Buffer::empty(area);
        }
        let mut next = Buffer::empty(area);
        draw(&mut next);
        let (mut cursor, mut style) = (None, String::new());
        for (x, y, cell) in self.shown.diff(&next) {
            if cursor.replace((x + 1, y)) != Some((x, y)) {
                let _ = write!(out, "\x1b[{};{}H", y + 1, x + 1);
            }
            let codes = codes(if colour { cell.fg } else { Color::Reset }, cell.modifier);
            if codes != style {
                out.push_str(&codes);
                style = codes;
            }
            out.push_str(cell.symbol());
        }
        self.shown = next;
        write(&out)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = write(LEAVE);
        let _ = termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &self.before);
        capture::end();
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

fn codes(colour: Color, modifier: Modifier) -> String {
    let colour = match colour {
        Color::Red => ";31",
        Color::Green => ";32",
        Color::Yellow => ";33",
        _ => "",
    };
    let code = |flag: Modifier, code: &'static str| if modifier.contains(flag) { code } else { "" };
    format!("\x1b[0{}{}{colour}m", code(Modifier::BOLD, ";1"), code(Modifier::REVERSED, ";7"))
}

/// The keys that the user presses. The channel closes with the terminal.
pub fn keys() -> UnboundedReceiver<Key> {
    let (send, receive) = unbounded_channel();
    std::thread::spawn(move || {
        let mut bytes = [0; 1024];
        while let Ok(read @ 1..) = io::stdin().read(&mut bytes) {
            if parse(&String::from_utf8_lossy(&bytes[..read])).into_iter().any(|key| send.send(key).is_err())
            {
                return;
            }
        }
    });
    receive
}

/// The keys in one read. A terminal sends each escape sequence at once.
fn parse(text: &str) -> Vec<Key> {
    let (mut keys, mut chars) = (Vec::new(), text.chars().peekable());
    while let Some(first) = chars.next() {
        keys.extend(match first {
            '\x1b' if chars.next_if(|next| matches!(next, '[' | 'O')).is_some() => {
                let number: String = std::iter::from_fn(|| chars.next_if(|next| *next < '@')).collect();
                match (number.as_str(), chars.next()) {
                    (_, Some('A')) => Some(Key::Up),
                    (_, Some('B')) => Some(Key::Down),
                    (_, Some('C')) => Some(Key::Right),
                    (_, Some('D' | 'Z')) => Some(Key::Left),
                    (_, Some('H')) | ("1" | "7", Some('~')) => Some(Key::Home),
                    (_, Some('F')) | ("4" | "8", Some('~')) => Some(Key::End),
                    ("5", Some('~')) => Some(Key::PageUp),
                    ("6", Some('~')) => Some(Key::PageDown),
                    _ => None,
                }
            }
            '\x1b' => Some(Key::Escape),
            '\r' | '\n' => Some(Key::Enter),
            '\x7f' | '\x08' => Some(Key::Backspace),
            '\x03' => Some(Key::Interrupt),
            other => Some(Key::Char(other)),
        });
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_keys_include_escape_sequences_and_ignore_unknown_ones() {
        let expected = [Key::Up, Key::Char('ä'), Key::PageDown, Key::Down, Key::Enter, Key::Escape];
        assert_eq!(parse("\x1b[Aä\x1b[6~\x1b[15;2~\x1bOB\r\x1b"), expected);
    }
}
