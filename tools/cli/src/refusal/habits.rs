//! The words that people type out of habit, from Kafka's scripts, rpk, kcat, nats, docker and systemctl, and how to fix
//! each one. This module is only the table, which `suggestion` applies.

use Fix::{Address, Advice, Command, ConfigFile, Quote, Stdin, Subcommand, Verb, Word};

/// A way to fix a word that ouzel does not accept.
#[derive(Clone, Copy)]
pub(super) enum Fix {
    /// Replaces the word with these, or removes it.
    Word(&'static str),
    /// Replaces the word and the command before it.
    Command(&'static str),
    /// Turns a flag such as `--list` into the subcommand of that name.
    Subcommand,
    /// Moves a verb after its noun, which defaults to `topic`.
    Verb,
    /// Merges the flag's value, which is a host, a port or both, into the address of this flag.
    Address(&'static str),
    /// Sends the argument to the command's stdin.
    Stdin,
    /// Passes the argument to `--config`.
    ConfigFile,
    /// Restores a pattern that the shell has expanded into file names.
    Quote,
    /// Explains what to do, because there is no equivalent to paste.
    Advice(&'static str),
}

/// In place of a command: the binary itself, before any command.
const TOP: &str = "";
/// In place of a command: all of them.
const ANY: &str = "*";
/// In place of a word: any argument that the command does not expect.
const ARGUMENT: &str = "ARGUMENT";

const STOP: &str = "a broker runs in the foreground, so stop it with Ctrl-C or SIGTERM, or with `systemctl stop ouzel` \
                    if it is a service";
const DETACH: &str = "a broker runs in the foreground, so add & to the command, or use `systemctl start ouzel`";
const LOGS: &str = "a broker logs to stderr, so for a service, use `journalctl -u ouzel -f`";
const CONSOLE: &str = "every broker serves the web console on its admin port, by default at http://127.0.0.1:9191/";

/// The command, the words, and their fix. A fix may lead to a word of another row. The first row that fits counts.
const HABITS: &[(&str, &str, Fix)] = &[
    (TOP, "start run up server broker daemon", Command("serve")),
    (TOP, "demo", Command("cluster try --demo")),
    (TOP, "try dev local container", Command("cluster try")),
    (TOP, "status info ps nodes brokers metadata", Command("cluster status")),
    (TOP, "ping ready check healthcheck", Command("health")),
    (TOP, "stats monitor watch", Command("top")),
    (TOP, "stop down kill shutdown restart", Advice(STOP)),
    (TOP, "logs log", Advice(LOGS)),
    (TOP, "console ui web dashboard", Advice(CONSOLE)),
    (TOP, "topics stream streams", Command("topic")),
    (TOP, "groups consumer consumers consumer-group consumer-groups", Command("group")),
    (TOP, "queues", Command("queue")),
    (TOP, "schemas registry subjects", Command("schema")),
    (TOP, "users", Command("user")),
    (TOP, "acls", Command("acl")),
    (TOP, "quotas", Command("quota")),
    (TOP, "backups", Command("backup")),
    (TOP, "transactions", Command("transaction")),
    (TOP, "profiles context", Command("profile")),
    (TOP, "list ls create add describe get show alter delete rm", Verb),
    (TOP, "pub publish send write -P", Command("produce")),
    (TOP, "sub subscribe read tail -C", Command("consume")),
    (TOP, "-L", Command("topic list")),
    ("serve", "start run up", Word("")),
    ("serve", "status info list ls", Command("cluster status")),
    ("serve", "stop restart", Advice(STOP)),
    ("serve", "-d --detach --daemon", Advice(DETACH)),
    ("serve", "--port -p --host -a --addr --address --bind --listen --listeners --kafka-addr", Address("--kafka")),
    ("serve", "--advertised-listeners --advertise-kafka-addr", Advice("use --advertise HOST:PORT")),
    ("serve", "--dir --data --log-dir --log-dirs --store_dir", Word("--data-dir")),
    ("serve", "--smp --cores", Word("--shards")),
    ("serve", "--override", Word("--set")),
    ("serve", "-c", Word("--config")),
    ("serve", "--bootstrap -b --bootstrap-server --brokers -X", Advice("use --join HOST:PORT to join a cluster")),
    ("serve", ARGUMENT, ConfigFile),
    ("consume", "--from-beginning --all", Word("--from earliest")),
    ("consume", "--max-messages --num --limit", Word("--count")),
    ("consume", "--partitions", Word("--partition")),
    ("consume", "--include --whitelist --regex -r --pattern", Word("")),
    ("consume", "--property --formatter-property --formatter", Advice("use --print timestamp,headers,key or --format")),
    ("consume", "--meta-only --pretty-print", Advice("use --format json or a format string")),
    ("consume", "--follow --tail", Advice("use --last N to print the last records, or --from -N to keep following")),
    ("consume", "-Z", Advice("use --null TEXT")),
    ("produce", "--property --reader-property", Advice("use --key-separator, --header, --file or --format json")),
    ("produce", "--compression-codec", Word("--compression")),
    ("produce", "--request-required-acks", Advice("use --acks all")),
    ("produce", "--output-format -o", Advice("use --verbose")),
    ("produce", "--value --data -m -l", Word("")),
    ("produce", ARGUMENT, Stdin),
    ("topic", "--replicas", Word("--replication-factor")),
    ("topic", "--topic-config --add-config --set", Word("--config")),
    ("topic", "--delete-config", Advice("use --config KEY=")),
    ("topic", "--topic -t --regex -r", Word("")),
    ("topic", "--create --list --describe --alter --delete", Subcommand),
    ("topic", "produce pub publish send write", Command("produce")),
    ("topic", "consume sub subscribe read tail view", Command("consume")),
    ("topic", "alter-config edit update", Word("alter")),
    ("topic", "add-partitions", Advice("use `ouzel topic alter` with the new total in --partitions")),
    ("topic", "trim trim-prefix truncate purge empty", Word("delete-records")),
    ("group", "--group -g", Word("")),
    ("group", "--list --describe --delete --reset-offsets --delete-offsets", Subcommand),
    ("group", "seek reset", Word("reset-offsets")),
    ("group", "offset-delete", Word("delete-offsets")),
    ("group", "lag", Word("describe")),
    ("group", "--to --to-datetime --by-duration", Advice("use --to-earliest, --to-latest, --to-offset or --to-time")),
    ("group reset-offsets", "--dry-run --all-topics", Advice("leave it out, because this is the default")),
    ("group", "--topics", Advice("use --topic for each topic")),
    ("cluster", "info health metadata describe list ls nodes", Word("status")),
    ("cluster", "start up create", Word("try")),
    ("cluster", "demo", Word("try --demo")),
    ("cluster", "stop down", Advice(STOP)),
    ("cluster try", "start up", Word("")),
    ("cluster status", "list ls", Word("")),
    ("cluster config", "--set --add-config --alter", Word("")),
    ("config", "set", Advice("use `ouzel cluster config retention.ms=3d` for a cluster, or --set KEY=VALUE")),
    ("schema", "schema subject", Word("")),
    ("schema", "create add", Word("register")),
    ("security", "user", Command("user")),
    ("security", "acl", Command("acl")),
    ("user", "--password --new-password", Advice("use --new-password-file FILE, because others can read arguments")),
    ("acl", "create", Word("add")),
    ("acl", "--allow-principal --principal", Advice("use --user USER")),
    ("acl", "--deny-principal", Advice("use --user USER --deny")),
    ("acl", "--producer --consumer", Advice("use --preset producer or --preset consumer")),
    ("acl", "--resource-pattern-type", Advice("use --topic-prefix or --group-prefix")),
    ("acl", ARGUMENT, Quote),
    ("mirror", "start", Word("run")),
    ("mirror", "list ls", Word("status")),
    ("mirror", ARGUMENT, Quote),
    ("migration", ARGUMENT, Quote),
    (ANY, "ls", Word("list")),
    (ANY, "add new", Word("create")),
    (ANY, "get show info inspect status", Word("describe")),
    (ANY, "rm del remove", Word("delete")),
    (ANY, "--bootstrap-server --bootstrap-servers --broker-list --brokers --broker", Word("--bootstrap")),
    (ANY, "--host --port --server", Address("--bootstrap")),
    (ANY, "--zookeeper -X", Advice("use --bootstrap HOST:PORT")),
    (ANY, "--command-config --consumer.config --producer.config -F", Advice("use --profile NAME")),
    (ANY, "--context", Word("--profile")),
    (
        ANY,
        "--password --sasl-password",
        Advice("use --password-file FILE or OUZEL_PASSWORD, because others can read arguments"),
    ),
    (ANY, "--token", Advice("use --token-file FILE, because others can read arguments")),
    (ANY, "-J", Word("--json")),
    (ANY, "--format --output", Advice("use --json")),
];

/// Returns the fix for a word that `command` has rejected. `wants_subcommand` says whether that command has any.
pub(super) fn fix_of(command: &str, wants_subcommand: bool, word: &str) -> Option<Fix> {
    let is_flag = word.starts_with('-');
    let fits = |row_command: &str, known: &str| {
        let is_below = row_command != TOP && command.starts_with(&format!("{row_command} "));
        match (row_command, known) {
            (ANY, _) => known == word && (is_flag || wants_subcommand),
            (_, ARGUMENT) => !is_flag && !wants_subcommand && (command == row_command || is_below),
            _ => known == word && (command == row_command || is_flag && is_below),
        }
    };
    let row = HABITS.iter().find(|(command, words, _)| words.split(' ').any(|known| fits(command, known)));
    row.map(|(.., fix)| *fix)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_row_names_a_command_and_words_that_it_does_not_accept() {
        let root = Cli::command();
        for (names, words, _) in HABITS.iter().filter(|(names, ..)| *names != ANY) {
            let command = names.split_whitespace().try_fold(&root, |command, name| command.find_subcommand(name));
            let command = command.expect(names);
            for word in words.split(' ') {
                let is_flag = command.get_arguments().any(|flag| {
                    flag.get_long().is_some_and(|long| word == format!("--{long}"))
                        || flag.get_short().is_some_and(|short| word == format!("-{short}"))
                });
                assert!(!is_flag && command.find_subcommand(word).is_none(), "{names} accepts {word}");
            }
        }
    }
}
