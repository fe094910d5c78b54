//! The file that marks a clean stop. Owns its name, and writes it durably before the process ends. `ouzel_storage` owns
//! its format. The thread that stops the broker writes it, and shard 0 reads it before the broker serves.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use ouzel_protocol::Incarnation;
use ouzel_runtime::{ALIGN, OpenMode, Shard, private};
use ouzel_storage::format::clean;

const NAME: &str = "clean-stop";
const NAME_NEW: &str = "clean-stop.new";

/// Marks durably that this start ended with a clean stop. Nothing may be written to the data directory afterwards. If
/// this fails, the next start reports a crash, which has no other effect.
pub(crate) fn write(data_dir: &Path, incarnation: Incarnation) -> io::Result<()> {
    let new = data_dir.join(NAME_NEW);
    let mut file = private::file_options().create(true).truncate(true).write(true).open(&new)?;
    file.write_all(&clean::encode(incarnation))?;
    file.sync_all()?;
    fs::rename(&new, data_dir.join(NAME))?;
    File::open(data_dir)?.sync_all()
}

/// Returns the start that last ended with a clean stop, if the file exists and is valid.
pub(crate) async fn read(shard: &Shard, data_dir: &Path) -> Option<Incarnation> {
    let path = data_dir.join(NAME);
    let (length, block) = shard.fs().open(&path, OpenMode::Read).await.ok()?.read_new(ALIGN, 0).await.ok()?;
    clean::decode(&block[..length])
        .inspect_err(|error| tracing::warn!(path = %path.display(), %error, "the mark of a clean stop is invalid"))
        .ok()
}
