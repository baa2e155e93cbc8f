//! The terminal of `muster top`: its modes, its size and its keys.

use super::view::Key;
use muster_client::failure::Failure;
use muster_client::output::capture;
use muster_client::output::screen::{self, Screen};
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Style};
use ratatui_core::terminal::{TerminalOptions, Viewport};
use ratatui_crossterm::CrosstermBackend;
use ratatui_crossterm::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use ratatui_crossterm::crossterm::{cursor, execute, terminal};
use std::io::{self, BufWriter, IsTerminal, Stdout};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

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
pub struct Terminal(ratatui_core::terminal::Terminal<CrosstermBackend<BufWriter<Stdout>>>);

impl Terminal {
    pub fn open() -> io::Result<Self> {
        // `show` sets the size, because a terminal may not report one.
        let options = TerminalOptions { viewport: Viewport::Fixed(Rect::ZERO) };
        let backend = CrosstermBackend::new(BufWriter::new(io::stdout()));
        let opened = Self(ratatui_core::terminal::Terminal::with_options(backend, options)?);
        terminal::enable_raw_mode()?;
        // Messages would be written over the tables.
        capture::begin();
        execute!(io::stdout(), terminal::EnterAlternateScreen)?;
        Ok(opened)
    }

    /// Shows what `draw` paints.
    pub fn show(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        let Screen { width, colour } = Screen::stdout();
        let size = |cells: Option<usize>, default: usize| cells.unwrap_or(default).min(1_000) as u16;
        let area = Rect::new(0, 0, size(width, 80), size(screen::height(), 24));
        if area != self.0.get_frame().area() {
            self.0.resize(area)?;
        }
        self.0.draw(|frame| {
            draw(frame.buffer_mut());
            if !colour {
                frame.buffer_mut().set_style(area, Style::new().fg(Color::Reset));
            }
        })?;
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = execute!(self.0.backend_mut(), cursor::Show, terminal::LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
        capture::end();
    }
}

/// The keys that the user presses. The channel closes if they cannot be read.
pub fn keys() -> UnboundedReceiver<Key> {
    let (send, receive) = unbounded_channel();
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let Event::Key(pressed) = event else { continue };
            if keys_of(pressed).any(|key| send.send(key).is_err()) {
                return;
            }
        }
    });
    receive
}

/// A slow connection joins Escape and the next character, which then arrive as that key with Alt.
fn keys_of(pressed: KeyEvent) -> impl Iterator<Item = Key> {
    let is_control = pressed.modifiers.contains(KeyModifiers::CONTROL);
    let is_joined = pressed.modifiers.contains(KeyModifiers::ALT)
        && matches!(pressed.code, KeyCode::Char(_) | KeyCode::Tab | KeyCode::Enter | KeyCode::Backspace);
    let key = match pressed.code {
        KeyCode::Char('c') if is_control => Some(Key::Interrupt),
        KeyCode::Char('h') if is_control => Some(Key::Backspace),
        KeyCode::Char('j') if is_control => Some(Key::Enter),
        KeyCode::Char(letter) if !is_control => Some(Key::Char(letter)),
        KeyCode::Tab => Some(Key::Char('\t')),
        KeyCode::Up => Some(Key::Up),
        KeyCode::Down => Some(Key::Down),
        KeyCode::Right => Some(Key::Right),
        KeyCode::Left | KeyCode::BackTab => Some(Key::Left),
        KeyCode::Home => Some(Key::Home),
        KeyCode::End => Some(Key::End),
        KeyCode::PageUp => Some(Key::PageUp),
        KeyCode::PageDown => Some(Key::PageDown),
        KeyCode::Esc => Some(Key::Escape),
        KeyCode::Enter => Some(Key::Enter),
        KeyCode::Backspace => Some(Key::Backspace),
        _ => None,
    };
    is_joined.then_some(Key::Escape).into_iter().chain(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_keys_depend_on_their_modifiers() {
        for (code, modifiers, expected) in [
            (KeyCode::Char('G'), KeyModifiers::SHIFT, vec![Key::Char('G')]),
            (KeyCode::Char('c'), KeyModifiers::CONTROL, vec![Key::Interrupt]),
            (KeyCode::Char('y'), KeyModifiers::CONTROL, vec![]),
            (KeyCode::Char('q'), KeyModifiers::ALT, vec![Key::Escape, Key::Char('q')]),
            (KeyCode::Tab, KeyModifiers::ALT, vec![Key::Escape, Key::Char('\t')]),
            (KeyCode::Up, KeyModifiers::ALT, vec![Key::Up]),
            (KeyCode::F(5), KeyModifiers::NONE, vec![]),
        ] {
            assert_eq!(keys_of(KeyEvent::new(code, modifiers)).collect::<Vec<_>>(), expected);
        }
    }
}
