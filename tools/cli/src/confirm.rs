//! Asks the person at a terminal before a command deletes data. Never asks a script. Runs on the CLI's main thread.

use std::io::{IsTerminal, Write};

use anyhow::{Context, Result, ensure};

use crate::printable::printable;

/// Asks a question, unless `yes` is set or no person could respond. Fails if the person does not agree.
pub(crate) fn confirm(question: &str, yes: bool) -> Result<()> {
    if yes || !has_terminal() {
        return Ok(());
    }
    write!(std::io::stderr(), "{} [y/N] ", printable(question)).context("cannot ask on the terminal; add --yes")?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).context("cannot read the terminal; add --yes")?;
    ensure!(matches!(&*line.trim().to_lowercase(), "y" | "yes"), "nothing was deleted; type y, or add --yes");
    Ok(())
}

/// Asks before the deletion of all matches of a pattern. A script needs `yes`, because a pattern may match too much.
pub(crate) fn confirm_matches(deletion: &str, yes: bool) -> Result<()> {
    ensure!(yes || has_terminal(), "nothing was deleted; add --yes to delete {deletion}");
    confirm(&format!("Delete {deletion}?"), yes)
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}
