//! The terminal while `ouzel top` uses it: in raw mode, on the alternate screen, without a cursor. This module restores
//! the terminal at the end, after an error, and before the message of a panic. If a signal ends the program, `live.rs`
//! takes the same way.

use std::time::Instant;

use anyhow::{Context, Result};
use ratatui::DefaultTerminal;

use super::draw::{Styles, draw};
use super::view::View;

/// The terminal in use. Dropping it restores the terminal.
pub(super) struct Screen {
    terminal: DefaultTerminal,
    styles: Styles,
}

impl Screen {
    /// Takes over the terminal. From then on, a panic restores the terminal first, even if the panic ends the process.
    pub(super) fn enter() -> Result<Screen> {
        let is_coloured = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let terminal = ratatui::try_init().inspect_err(|_| ratatui::restore());
        Ok(Screen {
            terminal: terminal.context("cannot use this terminal; try --once")?,
            styles: Styles::new(is_coloured),
        })
    }

    pub(super) fn show(&mut self, view: &mut View) -> Result<()> {
        let shown = self.terminal.draw(|frame| draw(frame, view, &self.styles, Instant::now()));
        shown.map(drop).context("cannot write to the terminal")
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        ratatui::restore();
    }
}
