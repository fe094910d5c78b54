//! `ouzel debug bundle`: writes the state of a cluster and of this host into one archive. Every part passes through
//! `secrets.rs` on its way into the archive. A missing part is no error. Runs on the CLI's main thread.

pub(crate) mod args;
mod host;
mod nodes;
mod parts;
mod secrets;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use ouzel_protocol::units::counted;
use ouzel_toolkit::host::now_ms;
use serde_json::json;
use tempfile::NamedTempFile;

use self::args::BundleArgs;
use self::parts::Parts;
use self::secrets::Secrets;
use crate::connect::{block_on, connect_admin};
use crate::output::{print_json, print_line, print_note};
use crate::units::rfc_3339;

pub(crate) fn run(args: &BundleArgs, json: bool) -> Result<()> {
    let now_ms = now_ms();
    let time: String = rfc_3339(now_ms).chars().take_while(|letter| *letter != '.').collect();
    let name = format!("ouzel-debug-{}", time.replace(['-', ':'], ""));
    let path = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let unwritable = || format!("cannot write {}; choose another file with --output", path.display());
    // A temporary file has the mode 0600.
    let draft = NamedTempFile::new_in(std::path::absolute(&path)?.with_file_name("")).with_context(unwritable)?;

    let mut secrets = Secrets::new(std::env::vars_os())?;
    let mut parts = Parts::default();
    let cluster = args.port.cluster().inspect(|cluster| secrets.add_login(&cluster.login));
    match cluster.and_then(|cluster| block_on(connect_admin(&cluster))) {
        Ok(port) => parts = block_on(nodes::collect(port))?,
        Err(error) => parts.miss("nodes", &error),
    }
    block_on(host::collect(args, &mut parts, &mut secrets))?;

    let problems: Vec<String> = parts.problems.iter().map(|problem| secrets.hide(problem)).collect();
    parts.files.push(("problems.txt".to_owned(), problems.iter().flat_map(|line| [line, "\n"]).collect()));
    write_archive(&draft, Path::new(&name), now_ms, &parts, &secrets).with_context(unwritable)?;
    draft.persist(&path).with_context(unwritable)?;
    if json {
        let files: Vec<&String> = parts.files.iter().map(|(name, _)| name).collect();
        return print_json(&json!({ "path": path.to_string_lossy(), "files": files, "problems": problems }));
    }
    problems.iter().for_each(|problem| print_note(&format!("warning: {problem}")));
    print_line(&format!("wrote {} to {}", counted(parts.files.len(), "file"), path.display()))
}

fn write_archive(file: &NamedTempFile, directory: &Path, now_ms: i64, parts: &Parts, secrets: &Secrets) -> Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in &parts.files {
        let text = secrets.hide(text);
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now_ms.unsigned_abs() / 1000);
        archive.append_data(&mut header, directory.join(name), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?;
    Ok(())
}
