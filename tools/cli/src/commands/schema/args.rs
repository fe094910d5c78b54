//! The command line of `ouzel schema`: its subcommands, flags and examples.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use ouzel_schemas::{Compatibility, Mode, SchemaType};
use strum::VariantArray;

use crate::confirm::ConfirmArgs;
use crate::connect::AdminArgs;
use crate::registry::{Registry, VersionChoice};

/// `ouzel schema`.
#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    #[command(subcommand)]
    pub(crate) command: SchemaCommand,
    #[command(flatten)]
    pub(crate) selected: RegistryArgs,
}

/// The flags that select a registry.
#[derive(Debug, Args)]
pub(crate) struct RegistryArgs {
    /// Use the registry at this URL instead of the cluster's [env for its login: OUZEL_REGISTRY_USER,
    /// OUZEL_REGISTRY_PASSWORD]
    #[arg(long, alias = "schema-registry", global = true, value_name = "URL")]
    pub(crate) registry: Option<String>,
    /// Also trust the CAs in this PEM file for a registry at a URL
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) registry_ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

impl RegistryArgs {
    pub(crate) async fn open(&self) -> Result<Registry> {
        match &self.registry {
            Some(url) => Registry::at_url("--registry", url, self.registry_ca_file.as_deref()),
            None => Ok(Registry::at_admin_port(self.port.http().await?)),
        }
    }
}

/// `ouzel schema ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// List the subjects, or the versions of one subject
    #[command(after_help = "Examples:\n  ouzel schema list\n  ouzel schema list orders-value\n  \
                            ouzel schema list --registry http://localhost:8081")]
    List(ListArgs),
    /// Print a schema
    #[command(disable_version_flag = true, visible_alias = "describe")]
    #[command(after_help = "Examples:\n  ouzel schema get orders-value > order.avsc\n  \
                            ouzel schema get orders-value --version 1\n  ouzel schema get --id 7")]
    Get(GetArgs),
    /// Register a schema as the next version of a subject
    ///
    /// Registering the same schema again changes nothing, so this is safe to run in every deployment.
    #[command(after_help = "Examples:\n  ouzel schema register orders-value order.avsc\n  \
                            ouzel schema register parcels-value parcel.proto --reference address.proto=address")]
    Register(RegisterArgs),
    /// Check whether a subject would accept a schema, and exit with 1 if it is incompatible
    ///
    /// This only checks compatibility, so a schema can pass even though the subject's mode forbids new versions.
    #[command(disable_version_flag = true)]
    #[command(after_help = "Examples:\n  ouzel schema check orders-value order.avsc --must-exist\n  \
                            ouzel schema check orders-value order.avsc --version 1")]
    Check(CheckArgs),
    /// Delete a subject or one of its versions
    ///
    /// By default this is a soft deletion, after which consumers can still look up the schemas by their ids.
    #[command(disable_version_flag = true)]
    #[command(after_help = "Examples:\n  ouzel schema delete orders-value --version 2\n  \
                            ouzel schema delete orders-value --permanent")]
    Delete(DeleteArgs),
    /// Show or change the compatibility level and the mode of a subject, or of the whole registry
    #[command(after_help = "Examples:\n  ouzel schema config\n  \
                            ouzel schema config orders-value --compatibility full_transitive\n  \
                            ouzel schema config orders-value --reset")]
    Config(SettingsArgs),
    /// Copy all schemas from or to another registry, keeping their ids
    ///
    /// Also copies soft-deleted versions and compatibility settings. It only changes what is missing, so you can repeat
    /// it. It exits with 1 if anything could not be copied, such as an id that means another schema in the target.
    ///
    /// The login for the source must be able to describe every subject, because a registry only lists those that it
    /// may see.
    #[command(after_help = "Examples:\n  ouzel schema copy --from http://old.lan:8081 --dry-run\n  \
                            ouzel schema copy --from http://apicurio.lan:8080/apis/ccompat/v7 --follow\n  \
                            ouzel schema copy --to https://registry.example.com")]
    Copy(CopyArgs),
}

/// `ouzel schema list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// List the versions of this subject, including the soft-deleted ones
    #[arg(value_name = "SUBJECT")]
    pub(crate) subject: Option<String>,
    /// Only list the subjects that begin with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    pub(crate) prefix: Option<String>,
    /// Also list the subjects that are soft-deleted
    #[arg(long)]
    pub(crate) deleted: bool,
}

/// `ouzel schema get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// Subject, such as orders-value for the values of the topic orders
    #[arg(value_name = "SUBJECT", required_unless_present = "id")]
    pub(crate) subject: Option<String>,
    /// Version of the subject [default: latest]
    #[arg(long, value_name = "VERSION")]
    pub(crate) version: Option<VersionChoice>,
    /// Print the schema with this id instead
    #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "version"])]
    pub(crate) id: Option<u32>,
}

/// A schema in a file, and the subject that it is meant for.
#[derive(Debug, Args)]
pub(crate) struct SchemaFileArgs {
    /// Subject, such as orders-value for the values of the topic orders
    #[arg(value_name = "SUBJECT")]
    pub(crate) subject: String,
    /// File that contains the schema; use - for stdin
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Schema type: avro, protobuf or json [default: from the file's extension, .avsc, .proto or .json]
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_variant::<SchemaType>)]
    pub(crate) schema_type: Option<SchemaType>,
    /// Schema that this one refers to (can be repeated)
    ///
    /// NAME is the Avro type, the Protobuf import or the JSON Schema $ref. VERSION defaults to the latest one.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    pub(crate) references: Vec<ReferenceChoice>,
}

/// A reference as the user names it.
#[derive(Clone, Debug)]
pub(crate) struct ReferenceChoice {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: VersionChoice,
}

/// `ouzel schema register`.
#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    #[command(flatten)]
    pub(crate) schema: SchemaFileArgs,
    /// Normalize the schema, so that differences without a meaning do not create a new version
    #[arg(long)]
    pub(crate) normalize: bool,
    /// Import the schema with this id, which existing records use, without checking its compatibility
    ///
    /// The subject is in IMPORT mode for a moment, which needs alter on the cluster.
    #[arg(long, value_name = "ID", conflicts_with = "normalize", value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) id: Option<i32>,
    /// Allow an id that was skipped after a restore; only use this if you know that it meant this schema
    #[arg(long, requires = "id")]
    pub(crate) force: bool,
}

/// `ouzel schema check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    pub(crate) schema: SchemaFileArgs,
    /// Only check against this version [default: the versions that the compatibility level requires]
    #[arg(long, value_name = "VERSION")]
    pub(crate) version: Option<VersionChoice>,
    /// Fail if the subject does not exist, so that a mistyped name cannot pass
    #[arg(long)]
    pub(crate) must_exist: bool,
}

/// `ouzel schema delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// Subject to delete
    #[arg(value_name = "SUBJECT")]
    pub(crate) subject: String,
    /// Only delete this version, which is a number or latest
    #[arg(long, value_name = "VERSION")]
    pub(crate) version: Option<VersionChoice>,
    /// Delete permanently, so that records with these schemas can no longer be decoded
    #[arg(long)]
    pub(crate) permanent: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// `ouzel schema config`.
#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Subject whose settings to show or change [default: the whole registry]
    #[arg(value_name = "SUBJECT")]
    pub(crate) subject: Option<String>,
    /// Compatibility level: none, backward, forward or full; the last three can also end in _transitive
    #[arg(long, value_name = "LEVEL", value_parser = parse_variant::<Compatibility>)]
    pub(crate) compatibility: Option<Compatibility>,
    /// Whether to normalize every schema that is registered
    #[arg(long, value_name = "BOOL")]
    pub(crate) normalize: Option<bool>,
    /// Mode: readwrite, readonly or import
    #[arg(long, value_name = "MODE", value_parser = parse_variant::<Mode>)]
    pub(crate) mode: Option<Mode>,
    /// Allow the import mode even though there are schemas already
    #[arg(long, requires = "mode")]
    pub(crate) force: bool,
    /// Reset all settings, so that a subject follows the registry, or the registry has its defaults
    #[arg(long, conflicts_with_all = ["compatibility", "normalize", "mode"])]
    pub(crate) reset: bool,
    /// Only reset the mode
    #[arg(long, conflicts_with_all = ["mode", "reset"])]
    pub(crate) reset_mode: bool,
}

/// `ouzel schema copy`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("other").required(true).multiple(true))]
pub(crate) struct CopyArgs {
    /// Registry to copy from [default: the cluster's]
    #[arg(long, group = "other", value_name = "URL")]
    pub(crate) from: Option<String>,
    /// Registry to copy to [default: the cluster's]
    #[arg(long, group = "other", value_name = "URL")]
    pub(crate) to: Option<String>,
    /// Only show what would be copied, and the conflicts
    #[arg(long, conflicts_with = "follow")]
    pub(crate) dry_run: bool,
    /// Keep copying new schemas until you press Ctrl-C
    #[arg(long)]
    pub(crate) follow: bool,
    /// Also import ids that the target skipped after a restore, and change subjects that have no version in common
    #[arg(long)]
    pub(crate) force: bool,
    /// Copy schemas without their rule sets and metadata, instead of refusing them
    #[arg(long)]
    pub(crate) drop_rules: bool,
}

/// Parses a name of the API in any case, and with dashes in place of underscores.
fn parse_variant<T: FromStr + VariantArray + Display>(text: &str) -> Result<T, String> {
    text.replace('-', "_").parse::<T>().map_err(|_| {
        let names: Vec<_> = T::VARIANTS.iter().map(|variant| variant.to_string().to_lowercase()).collect();
        format!("expected one of {}", names.join(", "))
    })
}

fn parse_reference(text: &str) -> Result<ReferenceChoice, &'static str> {
    let (name, rest) = text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    // A subject may contain colons too, for example if it is named after a URL.
    let with_version = rest.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = with_version.unwrap_or((rest, VersionChoice::Latest));
    Ok(ReferenceChoice { name: name.to_owned(), subject: subject.to_owned(), version })
}
