//! The options that tell `kafka-configs` which topic, broker, group, user or client to work on.

use anyhow::{Context, Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use ouzel_protocol::kafka::resource_type;

/// The entity type of a user in the quota APIs.
pub(super) const USER: &str = "user";

/// Each value of `--entity-type`, with the shorthand options for one entity and for the default.
const TYPES: [(&str, EntityKind, &str, Option<&str>); 7] = [
    ("topics", EntityKind::Resource(resource_type::TOPIC), "topic", None),
    ("clients", EntityKind::Client("client-id"), "client", Some("client-defaults")),
    ("users", EntityKind::Client(USER), "user", Some("user-defaults")),
    ("brokers", EntityKind::Resource(resource_type::BROKER), "broker", Some("broker-defaults")),
    ("broker-loggers", EntityKind::Resource(resource_type::BROKER_LOGGER), "broker-logger", None),
    ("ips", EntityKind::Client("ip"), "ip", Some("ip-defaults")),
    ("groups", EntityKind::Resource(resource_type::GROUP), "group", None),
];

/// The APIs through which an entity is configured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntityKind {
    /// The config APIs, with this resource type.
    Resource(i8),
    /// The quota APIs, with this entity type.
    Client(&'static str),
}

pub(super) struct Entity {
    pub(super) kind: EntityKind,
    /// The value of `--entity-type`.
    pub(super) type_name: &'static str,
    /// Empty for the default entity, and `None` for all entities of the type.
    pub(super) name: Option<String>,
}

impl Entity {
    pub(super) fn is_user(&self) -> bool {
        self.kind == EntityKind::Client(USER)
    }

    pub(super) fn singular(&self) -> &'static str {
        self.type_name.trim_end_matches('s')
    }
}

/// The entity types and names. Kafka pairs them up by their order on the command line, which clap's derive would lose.
pub(super) struct EntityArgs {
    types: Vec<String>,
    names: Vec<String>,
}

impl EntityArgs {
    /// Returns one entity, or a user and a client.
    pub(super) fn resolve(&self) -> Result<Vec<Entity>> {
        ensure!(!self.types.is_empty(), "specify an entity with --entity-type, or with an option such as --topic");
        ensure!(self.names.len() <= self.types.len(), "there are more entity names than entity types");

        let mut entities = Vec::new();
        for (index, wanted) in self.types.iter().enumerate() {
            let found = TYPES.into_iter().find(|(type_name, ..)| type_name == wanted);
            let (type_name, kind, _, defaults) = found.with_context(|| {
                format!("unsupported entity type {wanted}; use one of {}", TYPES.map(|(name, ..)| name).join(", "))
            })?;
            let name = self.names.get(index).cloned();
            ensure!(defaults.is_some() || name.as_deref() != Some(""), "{type_name} have no default entity");
            entities.push(Entity { kind, type_name, name });
        }
        let is_user_and_client = self.types == ["users", "clients"] || self.types == ["clients", "users"];
        ensure!(entities.len() == 1 || is_user_and_client, "only the entity types users and clients can be combined");
        Ok(entities)
    }
}

impl Args for EntityArgs {
    fn augment_args(command: Command) -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).action(ArgAction::Append);
        // An empty name is usually an unset shell variable, and must not select the default of the whole cluster.
        let named = |name| option(name).value_name("NAME").value_parser(NonEmptyStringValueParser::new());
        let default = |name| option(name).num_args(0).default_missing_value("");

        let mut command = command
            .arg(option("entity-type").value_name("TYPE").help(TYPES.map(|(name, ..)| name).join(", ")))
            .arg(named("entity-name").help("Name of the entity [default for --describe: all of them]"))
            .arg(default("entity-default").help("Use the default entity instead of a name"));
        for (type_name, _, one, defaults) in TYPES {
            let long_form = format!("Short for --entity-type {type_name}");
            command = command
                .arg(named(one).help(format!("{long_form} --entity-name NAME")).conflicts_with("entity-type"))
                .args(defaults.map(|name| {
                    default(name).help(format!("{long_form} --entity-default")).conflicts_with("entity-type")
                }));
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for EntityArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |id: &str| matches.get_many::<String>(id).into_iter().flatten().cloned().collect::<Vec<_>>();
        let positioned = |id: &str| matches.indices_of(id).into_iter().flatten().zip(values(id)).collect::<Vec<_>>();
        let mut names = [positioned("entity-name"), positioned("entity-default")].concat();
        names.sort();

        let mut args = Self { types: values("entity-type"), names: names.into_iter().map(|(_, name)| name).collect() };
        for (type_name, _, one, defaults) in TYPES {
            for name in defaults.into_iter().chain([one]).flat_map(values) {
                args.types.push(type_name.to_owned());
                args.names.push(name);
            }
        }
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
