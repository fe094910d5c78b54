//! Implements `ouzel cluster recover`, which turns the surviving data directories of a lost cluster into a new cluster.
//!
//! The command runs offline on a shard of its own. It takes an *inventory* of each directory, has `ouzel_broker_core`
//! plan the new cluster from them, and applies the plan with `survivor/directory.rs`. If the survivors are on several
//! hosts, the inventories are saved to files that the operator copies around, so that every host computes the same
//! plan.

mod directory;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ouzel_broker_core::ListenerProtocol;
use ouzel_broker_core::recovery::{Inventory, Recovery, SurvivorMismatch};
use ouzel_protocol::NodeId;
use ouzel_runtime::{RunConfig, Shard, private, probe};

use crate::config::broker::BrokerConfig;
use crate::startup::data_dir::DataDir;
use crate::startup::error::StartError;
use directory::SurvivingDirectory;

const EXTENSION: &str = "inventory";

/// The survivors of a cluster on this host. All functions block the calling thread.
#[derive(Clone, Debug, Default)]
pub struct Survivors {
    /// The data directories, at least one.
    pub data_dirs: Vec<PathBuf>,
    /// The hosts and ports at which their nodes will reach each other, in the same order. Empty for the old ones.
    pub peers: Vec<(String, u16)>,
}

/// Reason why data directories were not recovered.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum RecoverError {
    #[error("{path} is not a directory; specify the data directory of a surviving node, or a backup of one")]
    NoDirectory { path: PathBuf },
    #[error(
        "{path} is not a cluster member's data directory; to start a single or recovered node, just run `ouzel serve`"
    )]
    NoMember { path: PathBuf },
    #[error("{path}: {error}; each host needs the --save-inventory files from all hosts")]
    InventoryFile { path: PathBuf, error: io::Error },
    #[error(
        "{path} has no inventory of node {node}, or the node has run since it was saved; rerun --save-inventory on all \
         hosts, and copy all the files to each host"
    )]
    InventoryMissing { path: PathBuf, node: NodeId },
    #[error(transparent)]
    Mismatch(#[from] SurvivorMismatch),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{path} cannot be recovered: {error}; fix the cause and run the command again")]
    Directory { path: PathBuf, error: Box<StartError> },
}

impl Survivors {
    /// Writes the inventory of each survivor into a directory. Returns the files.
    ///
    /// # Errors
    /// A data directory is in use or belongs to no cluster, or a file cannot be read or written.
    pub fn save_inventories(&self, to: &Path) -> Result<Vec<PathBuf>, RecoverError> {
        self.open(async |_, directories| directories.iter().map(|one| save(&one.inventory, to)).collect())
    }

    /// Recovers the data directories if `confirm` agrees, and returns the plan then. If other hosts have survivors too,
    /// the directory `inventories` has the files of all.
    ///
    /// # Errors
    /// The errors of [`Self::save_inventories`], or the survivors do not belong together.
    pub fn recover(
        &self,
        inventories: Option<&Path>,
        confirm: impl FnOnce(&Recovery) -> bool,
    ) -> Result<Option<Recovery>, RecoverError> {
        self.recover_boxed(inventories, Box::new(confirm))
    }

    /// Does the work of [`Self::recover`]. If this were generic, the caller's crate would compile its own copy of the
    /// storage engine.
    fn recover_boxed(
        &self,
        inventories: Option<&Path>,
        confirm: Box<dyn FnOnce(&Recovery) -> bool + '_>,
    ) -> Result<Option<Recovery>, RecoverError> {
        self.open(async |shard, directories| {
            let present = Vec::from_iter(directories.iter().map(|one| one.inventory.clone()));
            let plan = match inventories {
                Some(path) => plan_of_files(path, &present)?,
                None => Recovery::plan(&present)?,
            };
            if !confirm(&plan) {
                return Ok(None);
            }

            for (directory, path) in directories.into_iter().zip(&self.data_dirs) {
                directory.switch(shard, &plan.image).await.map_err(|error| failed(path, error))?;
            }
            Ok(Some(plan))
        })
    }

    /// Locks and reads all data directories, and runs `work` on them.
    fn open<T>(
        &self,
        work: impl AsyncFnOnce(&Shard, Vec<SurvivingDirectory>) -> Result<T, RecoverError>,
    ) -> Result<T, RecoverError> {
        let _locks = self.data_dirs.iter().map(|path| lock(path)).collect::<Result<Vec<_>, _>>()?;
        let config = |path: &Path| BrokerConfig { shards: 1, accept_loss: true, ..BrokerConfig::new(path) };
        let first = &self.data_dirs[0];
        let executor = probe(first, config(first).executor).map_err(StartError::from)?.executor;

        let outcome = ouzel_runtime::run(RunConfig { executor, ..RunConfig::default() }, async |shard| {
            let mut directories = Vec::new();
            for path in &self.data_dirs {
                let opened = SurvivingDirectory::open(&shard, config(path).shard_setups().remove(0)).await;
                let member = opened.map_err(|error| failed(path, error))?;
                directories.push(member.ok_or_else(|| RecoverError::NoMember { path: path.clone() })?);
            }
            directories.iter_mut().zip(&self.peers).for_each(|(one, peer)| set_peer(&mut one.inventory, peer));
            work(&shard, directories).await
        });
        outcome.map_err(|source| StartError::Shard { shard: 0, source })?
    }
}

fn lock(data_dir: &Path) -> Result<DataDir, RecoverError> {
    if !data_dir.is_dir() {
        return Err(RecoverError::NoDirectory { path: data_dir.to_owned() });
    }
    Ok(DataDir::lock(data_dir)?)
}

/// Replaces the address of shard 0. The node registers all others when it starts.
fn set_peer(inventory: &mut Inventory, (host, port): &(String, u16)) {
    for endpoint in inventory.registration.endpoints.iter_mut().filter(|one| one.protocol == ListenerProtocol::Peer) {
        endpoint.host = Some(host.clone());
        endpoint.port = *port;
        endpoint.shard_ports = vec![*port];
    }
}

/// Plans from the files in a directory. They must describe the `present` directories, except those that have this plan.
fn plan_of_files(directory: &Path, present: &[Inventory]) -> Result<Recovery, RecoverError> {
    let mut saved = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(|error| unusable(directory, error))? {
        let path = entry.map_err(|error| unusable(directory, error))?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            saved.push(load(&path).map_err(|error| unusable(&path, error))?);
        }
    }

    let missing = |one: &Inventory| RecoverError::InventoryMissing { path: directory.to_owned(), node: one.node };
    if saved.is_empty() {
        return Err(missing(&present[0]));
    }
    let plan = Recovery::plan(&saved)?;
    let is_planned = |one: &Inventory| {
        one.image.cluster_id() == plan.image.cluster_id() || saved.iter().any(|saved| saved.describes(one))
    };
    match present.iter().find(|one| !is_planned(one)) {
        Some(one) => Err(missing(one)),
        None => Ok(plan),
    }
}

fn load(path: &Path) -> io::Result<Inventory> {
    Inventory::decode(&std::fs::read(path)?).map_err(io::Error::other)
}

/// Writes an inventory. A file that is still true stays, because other hosts may have its random bits already.
fn save(inventory: &Inventory, directory: &Path) -> Result<PathBuf, RecoverError> {
    let path = directory.join(format!("node-{}.{EXTENSION}", inventory.node));
    let write = || {
        private::create_dir_all(directory)?;
        let mut file = private::file_options().create(true).truncate(true).write(true).open(&path)?;
        file.write_all(&inventory.encode())?;
        file.sync_all()
    };
    if !load(&path).is_ok_and(|saved| saved.describes(inventory) && saved.registration == inventory.registration) {
        write().map_err(|error| unusable(&path, error))?;
    }
    Ok(path)
}

fn unusable(path: &Path, error: io::Error) -> RecoverError {
    RecoverError::InventoryFile { path: path.to_owned(), error }
}

fn failed(path: &Path, error: StartError) -> RecoverError {
    RecoverError::Directory { path: path.to_owned(), error: Box::new(error) }
}
