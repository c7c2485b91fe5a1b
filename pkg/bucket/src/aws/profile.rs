//! A profile in the shared files of AWS: `~/.aws/credentials` and `~/.aws/config`.
//!
//! Keys and web identities are read. A profile that gets its identity in another way is not used at
//! all, because keys beside a `role_arn` are those of another identity.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use object_store::aws::AmazonS3ConfigKey as Key;

use crate::paths::{describe_content, is_content};
use crate::settings::{Environment, Settings, trim};

/// The settings of one profile, from both files.
pub(super) struct Profile {
    name: String,
    /// The variable that has chosen the profile; `None` for the default one.
    pub(super) variable: Option<&'static str>,
    files: Vec<PathBuf>,
    /// A nested key is joined to its parent with a dot.
    values: BTreeMap<String, String>,
    /// The reason why a file that exists cannot be read.
    fault: Option<String>,
}

impl Profile {
    pub(super) fn read(environment: &Environment, warnings: &mut Vec<String>) -> Self {
        let variable = ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"].into_iter().find(|name| environment.get(name).is_some());
        let name = variable.and_then(|variable| environment.get(variable)).unwrap_or("default");
        let mut profile =
            Self { name: name.to_owned(), variable, files: Vec::new(), values: BTreeMap::new(), fault: None };

        let mut path = |variable, default| match environment.get(variable) {
            Some(value) if is_content(value) => {
                warnings.push(describe_content(variable));
                None
            }
            Some(path) => path.strip_prefix("~/").map_or_else(|| Some(path.into()), |path| environment.in_home(path)),
            None => environment.in_home(default),
        };

        // The file of credentials takes precedence.
        if let Some(path) = path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials") {
            profile.read_file(path, &|section| section == name);
        }
        if let Some(path) = path("AWS_CONFIG_FILE", ".aws/config") {
            profile.read_file(path, &|section| match section.split_once(char::is_whitespace) {
                Some((kind, rest)) => kind == "profile" && rest.trim().trim_matches(['"', '\'']) == name,
                None => section == "default" && name == "default",
            });
        }
        profile
    }

    fn read_file(&mut self, path: PathBuf, is_own_section: &dyn Fn(&str) -> bool) {
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                for (key, value) in parse(&text, is_own_section) {
                    self.values.entry(key).or_insert(value);
                }
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => self.fault = Some(format!("{} cannot be read: {error}", path.display())),
        }
        self.files.push(path);
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The profile with its files, as a noun phrase.
    pub(super) fn describe(&self) -> String {
        let files: Vec<_> = self.files.iter().map(|path| path.display().to_string()).collect();
        let files = if files.is_empty() { "~/.aws, with HOME unset".to_owned() } else { files.join(" and ") };
        format!("the profile {:?} (AWS_PROFILE) of {files}", self.name)
    }

    pub(super) fn endpoint(&self) -> Option<&str> {
        self.get("s3.endpoint_url").or(self.get("endpoint_url"))
    }

    /// Adds the profile's region if the settings have none.
    pub(super) fn apply_region(&self, settings: &mut Settings) {
        if let Some(region) = self.get("region")
            && !settings.has(Key::Region)
            && !settings.has(Key::DefaultRegion)
        {
            settings.set(Key::Region, region, &self.describe());
        }
    }

    /// Adds the profile's credentials, and its region and endpoint if the settings have none.
    /// Returns false if the default profile has no credentials.
    ///
    /// # Errors
    /// The reason why the profile is not used. Nothing was changed then.
    pub(super) fn apply(&self, settings: &mut Settings) -> Result<bool, String> {
        let origin = self.describe();
        let Some(keys) = self.credential_keys().map_err(|reason| format!("{origin} is not used: {reason}"))? else {
            return Ok(false);
        };

        for (key, name) in keys {
            match self.get(name) {
                Some(value) => settings.set(key, value, &origin),
                None => settings.remove(key),
            }
        }

        self.apply_region(settings);

        // A forgotten default profile must not send lines to another store.
        if let Some(endpoint) = self.endpoint()
            && self.variable.is_some()
            && super::endpoint(settings).is_none()
        {
            settings.set(Key::Endpoint, endpoint, &origin);
            if endpoint.starts_with("http://") && !settings.has("allow_http") {
                settings.set("allow_http", "true", &origin);
            }
        }
        Ok(true)
    }

    /// The keys that make up the profile's credentials, with their names in the files.
    fn credential_keys(&self) -> Result<Option<[(Key, &'static str); 3]>, String> {
        let has = |key| self.get(key).is_some();

        if has("role_arn") && has("web_identity_token_file") {
            return Ok(Some([
                (Key::RoleArn, "role_arn"),
                (Key::WebIdentityTokenFile, "web_identity_token_file"),
                (Key::RoleSessionName, "role_session_name"),
            ]));
        }
        if has("aws_access_key_id") && has("aws_secret_access_key") && !has("role_arn") {
            return Ok(Some([
                (Key::AccessKeyId, "aws_access_key_id"),
                (Key::SecretAccessKey, "aws_secret_access_key"),
                (Key::Token, "aws_session_token"),
            ]));
        }

        let unsupported = ["role_arn", "sso_session", "sso_start_url", "login_session", "credential_process"];
        if let Some(key) = unsupported.into_iter().find(|key| has(key)) {
            return Err(format!(
                "its {key} is not supported; set the keys that `aws configure export-credentials --format env` \
                 prints, and set AWS_REGION"
            ));
        }
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        if self.variable.is_some() && self.values.is_empty() {
            return Err("it does not exist".to_owned());
        }
        if self.variable.is_some() || has("aws_access_key_id") || has("aws_secret_access_key") {
            return Err("it lacks aws_access_key_id or aws_secret_access_key".to_owned());
        }
        Ok(None)
    }
}

/// Reads the keys of the selected sections of an INI file. Lines of other forms are skipped.
fn parse(text: &str, is_own_section: &dyn Fn(&str) -> bool) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut is_inside = false;
    // A key without a value, and its indentation. The lines that are indented further belong to it.
    let mut parent: Option<(String, usize)> = None;

    for line in text.lines() {
        let indentation = line.len() - line.trim_start().len();
        let line = trim(without_comment(line));

        if let Some(header) = line.strip_prefix('[') {
            is_inside = header.split_once(']').is_some_and(|(section, _)| is_own_section(section.trim()));
            parent = None;
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            let key = key.trim().to_ascii_lowercase();
            let value = value.trim().to_owned();
            parent.take_if(|(_, outer)| indentation <= *outer);

            match &parent {
                None if value.is_empty() => parent = Some((key, indentation)),
                None => drop(values.insert(key, value)),
                Some((outer, _)) => drop(values.insert(format!("{outer}.{key}"), value)),
            }
        }
    }
    values
}

/// Cuts off a comment, which begins with `#` or `;` at the start of the line or after white space.
fn without_comment(line: &str) -> &str {
    for (at, _) in line.match_indices(['#', ';']) {
        let (before, _) = line.split_at(at);
        if trim(before).is_empty() || before.ends_with(char::is_whitespace) {
            return before;
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDENTIALS: &str = "\u{feff}[default]\r\naws_access_key_id = A\r\naws_secret_access_key=a#=b ; old\r\n\
        # aws_session_token = stale\r\n[ team ] # ours\r\n  AWS_ACCESS_KEY_ID = T\r\n  aws_secret_access_key = t\r\n\
        aws_session_token = s\r\n[assumed]\r\naws_access_key_id = X\r\naws_secret_access_key = x\r\n";

    const CONFIG: &str = "[default]\ns3 =\n  region = nested\n  endpoint_url = http://minio:9000\nregion = eu-west-1\n\
        [profile team]\naws_access_key_id = overridden\n[profile assumed]\nrole_arn = arn\n[team]\nregion = no\n\
        [profile sso]\nsso_session = company\n[profile own]\naws_access_key_id = O\naws_secret_access_key = o\n";

    /// Returns the access key, its secret and token, the region and the endpoint.
    fn apply(name: &str) -> Result<[String; 5], String> {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), CREDENTIALS).unwrap();
        std::fs::write(home.path().join(".aws/config"), CONFIG).unwrap();

        let mut settings = Settings::default();
        let environment = Environment::new(&[("HOME", home.path().to_str().unwrap()), ("AWS_PROFILE", name)]);
        assert!(Profile::read(&environment, &mut Vec::new()).apply(&mut settings)?);

        let keys = [Key::AccessKeyId, Key::SecretAccessKey, Key::Token, Key::Region, Key::Endpoint];
        Ok(keys.map(|key| settings.get(key).unwrap_or_default().to_owned()))
    }

    #[test]
    fn profiles_are_merged_from_both_files() {
        assert_eq!(apply("").unwrap(), ["A", "a#=b", "", "eu-west-1", ""]);
        assert_eq!(apply("default").unwrap(), ["A", "a#=b", "", "eu-west-1", "http://minio:9000"]);
        assert_eq!(apply("team").unwrap(), ["T", "t", "s", "", ""]);
        assert_eq!(apply("own").unwrap(), ["O", "o", "", "", ""]);
    }

    #[test]
    fn unusable_profiles_name_their_cause() {
        for (name, cause) in [("assumed", "its role_arn"), ("sso", "its sso_session"), ("typo", "does not exist")] {
            let reason = apply(name).unwrap_err();
            assert!(reason.contains(cause) && reason.contains("AWS_PROFILE"), "{reason}");
        }
    }
}
