//! `ouzel group remove-members`: removes members from a consumer group before their sessions expire.

use anyhow::{Context, Result, ensure};
use ouzel_client::{Admin, MemberDescription, SHARE_GROUP_KIND};
use ouzel_protocol::units::counted;
use serde_json::json;

use super::args::GroupRemoveMembersArgs;
use crate::connect::BrokerArgs;
use crate::output::{print_json, print_line};
use crate::printable::printable;

pub(super) async fn remove(
    admin: &Admin,
    broker: &BrokerArgs,
    args: &GroupRemoveMembersArgs,
    json: bool,
) -> Result<()> {
    let group = &args.group;
    let description = admin.describe_group(group).await?;
    ensure!(
        description.kind != SHARE_GROUP_KIND,
        "{group} is a share group, whose members cannot be removed; stop them, or wait until their sessions expire"
    );
    let mut ids = if args.all {
        description.members.iter().map(|member| member.member_id.as_str()).collect()
    } else {
        args.members.iter().map(|name| member_id(group, &description.members, name)).collect::<Result<Vec<_>>>()?
    };
    ids.sort_unstable();
    ids.dedup();

    let members = counted(ids.len(), "member");
    if !ids.is_empty() {
        args.confirm.prompt(admin, broker, json).await?.confirm(&format!("Remove {members} from group {group}?"))?;
        admin.remove_members(group, &ids).await?;
    }
    if json {
        return print_json(&json!({ "group": group, "removed": ids }));
    }
    print_line(&printable(&format!("removed {members} from group {group}")))
}

/// Returns the id of the member that has this member id or instance id.
fn member_id<'a>(group: &str, members: &'a [MemberDescription], name: &str) -> Result<&'a str> {
    let found = members.iter().find(|member| member.member_id == name || member.instance_id.as_deref() == Some(name));
    let member = found.with_context(|| format!("group {group} has no member {name}; see `ouzel group describe`"))?;
    Ok(&member.member_id)
}
