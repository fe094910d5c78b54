//! Requests to read and change the settings of one group. The group need not exist.

use ouzel_protocol::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    config_source, resource_type,
};

use crate::admin::{Admin, warning_of};
use crate::control::version;
use crate::error::ClientError;
use crate::group_calls::{check_group, check_group_id};

/// A setting of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSetting {
    /// The setting's name, such as `share.delivery.count.limit`.
    pub key: String,
    /// The effective value.
    pub value: String,
    /// Whether the group inherits the value, instead of having its own.
    pub is_default: bool,
    /// Whether the value comes from a cluster-wide setting that replaces the built-in default.
    pub is_from_cluster: bool,
    /// An explanation of why the broker ignores this value, without a final period.
    pub warning: Option<String>,
}

impl Admin {
    /// Returns all of a group's settings, sorted by key. The group does not have to exist.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn group_settings(&self, group: &str) -> Result<Vec<GroupSetting>, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.ask_for_group_settings(group)).await
    }

    async fn ask_for_group_settings(&self, group: &str) -> Result<Vec<GroupSetting>, ClientError> {
        let resource_type = resource_type::GROUP;
        let resources =
            [DescribeConfigsResource { resource_type, resource_name: group, configuration_keys: None }].into();
        let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
        let response = self.cluster().ask(version::DESCRIBE_CONFIGS, &request).await?;
        let result = response.only(&response.decode::<DescribeConfigsResponse<'_>>()?.results)?;
        check_group(group, result.error_code, result.error_message)?;

        let settings = result.configs.iter().map(|config| GroupSetting {
            key: config.name.to_owned(),
            value: config.value.unwrap_or_default().to_owned(),
            is_default: config.config_source != config_source::GROUP,
            is_from_cluster: ![config_source::GROUP, config_source::DEFAULT].contains(&config.config_source),
            warning: warning_of(&config),
        });
        Ok(settings.collect())
    }

    /// Changes a group's settings atomically. A value of `None` restores the default. The group does not have to exist.
    ///
    /// # Errors
    /// Fails if a key or a value is invalid, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, either all of the changes are applied or none.
    pub async fn alter_group(&self, group: &str, settings: &[(String, Option<String>)]) -> Result<(), ClientError> {
        check_group_id(group)?;
        let response = self.ask_to_alter(resource_type::GROUP, group, settings, false).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        check_group(group, result.error_code, result.error_message)
    }
}
