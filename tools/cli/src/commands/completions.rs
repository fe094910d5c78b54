//! `ouzel completions`: prints the completions of a shell, generated from `args.rs`. For names of topics, groups and
//! profiles, the scripts of bash, zsh and fish call this binary. Runs on the CLI's main thread.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_complete::{Shell, generate};
use ouzel_client::SHARE_GROUP_KIND;
use serde_json::json;

use crate::connect::{BrokerArgs, block_on, bootstrap_behind_command, connect};
use crate::login::LoginArgs;
use crate::output::{print_json, print_line};
use crate::profile;

/// The first argument of a call from a script. The words before the cursor follow it.
pub(crate) const NAMES_COMMAND: &str = "__names";
/// A word that stands for the cursor. No real argument can contain it.
const CURSOR: &str = "\0";
/// Longest time for which a shell waits for a broker.
const PATIENCE: Duration = Duration::from_secs(2);

/// The start of the generated function in bash and zsh.
const FUNCTION: &str = "_ouzel() {\n";
/// bash splits `COMP_WORDS` at colons, so the words come from the line.
const BASH: &str = r#"    local names typed line=${COMP_LINE:0:COMP_POINT}
    IFS=$' \t' read -ra typed <<< "${line%"$2"}"
    if [[ $2 != -* ]] && names=$("$1" __names "${typed[@]:1}" 2>/dev/null); then
        COMPREPLY=($(compgen -W "$names" -- "$2"))
        compopt +o default +o bashdefault 2>/dev/null
        return 0
    fi
"#;
const ZSH: &str = r#"    local names
    if [[ $PREFIX != -* ]] && names=$($words[1] __names "${(@Q)words[2,CURRENT-1]}" 2>/dev/null); then
        compadd -- ${(f)names}
        return
    fi
"#;
const FISH: &str = r#"function __fish_ouzel_names
    set -l typed (commandline -opc)
    not string match -q -- '-*' (commandline -ct)
    and set -g __fish_ouzel_found ($typed[1] __names $typed[2..] 2>/dev/null)
end
complete -c ouzel -n __fish_ouzel_names -f -a '$__fish_ouzel_found'
complete -c ouzel -n __fish_ouzel_names -s t -l topic -s g -l group -l profile -x -a '$__fish_ouzel_found'
"#;

/// `ouzel completions`.
#[derive(Debug, Args)]
#[command(after_help = "The Debian package installs completions for you.\n\n\
                        Examples:\n  \
                        ouzel completions bash > ~/.local/share/bash-completion/completions/ouzel\n  \
                        ouzel completions zsh > ~/.zfunc/_ouzel\n  \
                        ouzel completions fish > ~/.config/fish/completions/ouzel.fish")]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum, value_name = "SHELL")]
    pub(crate) shell: clap_complete::Shell,
}

pub(crate) fn run(args: &CompletionsArgs, mut root: Command, json: bool) -> Result<()> {
    let mut script = Vec::new();
    generate(args.shell, &mut root, "ouzel", &mut script);
    let script = String::from_utf8(script).context("the completions are not UTF-8")?;
    let script = match args.shell {
        Shell::Bash => script.replacen(FUNCTION, &[FUNCTION, BASH].concat(), 1),
        Shell::Zsh => script.replacen(FUNCTION, &[FUNCTION, ZSH].concat(), 1),
        Shell::Fish => script + FISH,
        _ => script,
    };
    if json {
        return print_json(&json!({ "shell": args.shell.to_string(), "script": script }));
    }
    print_line(script.trim_end())
}

/// Prints the names that can follow `words`. Fails without output if no name belongs there, or none can be found.
pub(crate) fn print_names(root: Command, words: &[OsString]) -> ExitCode {
    let Some(mut names) = names_after(root, words.to_vec()) else { return ExitCode::FAILURE };
    // Any client can choose the name of a group, and a shell would run the commands in it.
    names.retain(|name| name.chars().all(|char| char.is_alphanumeric() || "._-/@+".contains(char)));
    names.sort();
    if print_line(&names.join("\n")).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn names_after(root: Command, mut words: Vec<OsString>) -> Option<Vec<String>> {
    match words.last_mut() {
        Some(flag) if flag.as_encoded_bytes().ends_with(b"=") => flag.push(CURSOR),
        _ => words.push(CURSOR.into()),
    }
    let mut root = root.ignore_errors(true);
    let all = root.try_get_matches_from_mut(bootstrap_behind_command(words)).ok()?;
    let mut command = &root;
    let mut matches = &all;
    while let Some((name, below)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name)?, below);
    }
    let values = |id: &str| matches.try_get_raw(id).ok().flatten().into_iter().flatten();
    let argument = command.get_arguments().find(|known| values(known.get_id().as_str()).any(|word| word == CURSOR))?;
    let flag = |id| values(id).next().map(|word| word.to_string_lossy().into_owned());
    let path = |id| values(id).next().map(PathBuf::from);
    let login = LoginArgs {
        user: flag("login_user"),
        password_file: path("password_file"),
        bearer_file: path("bearer_file"),
        cert_file: path("cert_file"),
        key_file: path("key_file"),
        ca_file: path("ca_file"),
        tls: values("tls").any(|word| word == "true"),
        ..LoginArgs::of_token(path("token_file"))
    };
    let broker = BrokerArgs { bootstrap: flag("bootstrap"), profile: flag("profile"), login };
    match argument.get_value_names()?.first()?.as_str() {
        "PROFILE" => profile::names().ok(),
        kind @ ("TOPIC" | "GROUP" | "QUEUE") => {
            block_on(async { tokio::time::timeout(PATIENCE, ask(&broker, kind)).await? }).ok()
        }
        _ => None,
    }
}

async fn ask(broker: &BrokerArgs, kind: &str) -> Result<Vec<String>> {
    let admin = connect(broker).await?.admin();
    Ok(match kind {
        "TOPIC" => admin.list_topics().await?.into_iter().map(|(name, ..)| name).collect(),
        _ => {
            let kinds: &[&str] = if kind == "QUEUE" { &[SHARE_GROUP_KIND] } else { &[] };
            admin.available_groups(&[], kinds).await?.items.into_iter().map(|group| group.group_id).collect()
        }
    })
}
