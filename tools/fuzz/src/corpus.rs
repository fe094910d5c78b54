//! The committed corpus: `corpus/<target>/<name>`, with one input in each file. Never changes an input, because the
//! bytes of supported versions must stay readable. Only for tests; runs on any thread.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Largest input, in bytes.
pub const FILE_BYTES_MAX: u64 = 32 * 1024;

/// Largest size of all inputs in the repository together, in bytes.
pub const CORPUS_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// One input.
#[derive(Clone, Debug)]
pub struct Input {
    /// Name of the file.
    pub name: String,
    /// Content of the file.
    pub bytes: Vec<u8>,
}

/// Returns the directory with a target's inputs.
pub fn directory(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target)
}

/// Returns every committed input of a target, sorted by name. A target without a directory has no inputs.
pub fn read(target: &str) -> io::Result<Vec<Input>> {
    let mut inputs = Vec::new();
    let entries = match fs::read_dir(directory(target)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(inputs),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        inputs.push(Input { name: entry.file_name().to_string_lossy().into_owned(), bytes: fs::read(entry.path())? });
    }
    inputs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(inputs)
}

/// Adds an input, and returns whether it was added. An existing input with the same name is kept.
pub fn add(target: &str, input: &Input) -> io::Result<bool> {
    let directory = directory(target);
    fs::create_dir_all(&directory)?;
    let path = directory.join(&input.name);
    if path.exists() {
        return Ok(false);
    }
    fs::write(path, &input.bytes)?;
    Ok(true)
}
