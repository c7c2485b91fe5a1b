//! The project of the current folder, whose lines `stream` keeps, and the choice between its server
//! and the default one.

mod server;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_client::address_file::AddressFile;
use tailwater_client::{Endpoint, EndpointOptions};
use tailwater_source::COMPOSE_FILES;
use tailwater_terminal::{Screen, escape, print_status};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::server::{ProjectServer, Role, local_config};
use crate::error::Error;
use crate::flags::ServerArgs;

pub(crate) const PRESETS_FILE: &str = ".tailwater.yaml";
const RETENTION: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 3100);
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_NAME_CHARS: usize = 40;

/// The folder for the user's positions and projects.
pub(crate) fn state_folder() -> Result<PathBuf, Error> {
    let set = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|folder| folder.is_absolute());
    let parent = set.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    Ok(parent.ok_or(Error::Usage("there is no state folder; set HOME or XDG_STATE_HOME".to_owned()))?.join("tailwater"))
}

#[derive(Clone, Debug)]
pub(crate) struct Project {
    root: PathBuf,
    /// The place of its data in the state folder.
    pub(crate) folder: PathBuf,
}

impl Project {
    fn at(root: &Path) -> Result<Self, Error> {
        let name: String =
            root.file_name().unwrap_or_default().to_string_lossy().chars().take(MAX_NAME_CHARS).collect();
        let hash = xxh3_64(root.as_os_str().as_encoded_bytes());
        Ok(Self { root: root.to_owned(), folder: state_folder()?.join(format!("projects/{name}-{hash:016x}")) })
    }

    /// The nearest folder that is the root of a project, or else the current one. A reader also
    /// takes a folder above in which `stream` has run.
    pub(crate) fn current(is_reader: bool) -> Result<Self, Error> {
        let here = std::env::current_dir().map_err(|e| Error::Failed(format!("the current folder is gone: {e}")))?;
        // The home folder holds many projects.
        let home = std::env::home_dir();
        let folders =
            || here.ancestors().take_while(|folder| Some(*folder) != home.as_deref() && folder.parent().is_some());
        let is_root =
            |folder: &&Path| COMPOSE_FILES.iter().chain(&[PRESETS_FILE, ".git"]).any(|name| folder.join(name).exists());
        let has_lines =
            |folder: &&Path| is_reader && Self::at(folder).is_ok_and(|project| project.last_stream().is_some());
        Self::at(folders().find(|folder| is_root(folder) || has_lines(folder)).unwrap_or(&here))
    }

    fn address_file(&self) -> AddressFile {
        AddressFile(self.folder.join("address"))
    }

    fn endpoint(&self, address: SocketAddr) -> Result<Endpoint, Error> {
        Ok(EndpointOptions::local(address).endpoint()?.following(self.address_file()))
    }

    /// Takes the right to open the data. `None` if another process has it.
    fn try_lock(&self) -> io::Result<Option<File>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        // It is outside the folder, so that it also covers the removal of the folder.
        let file = File::create(self.folder.with_added_extension("lock"))?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            result => Ok(result.map(|()| Some(file))?),
        }
    }

    /// Notes that a `stream` is running with a server at this address.
    fn mark_used(&self, address: SocketAddr) {
        let _full_disk_is_reported_by_pushes = fs::write(self.folder.join("used"), address.to_string());
    }

    /// The address that the last `stream` used. `None` if its lines have expired.
    fn last_stream(&self) -> Option<String> {
        let path = self.folder.join("used");
        let age = fs::metadata(&path).ok()?.modified().ok()?.elapsed().unwrap_or_default();
        fs::read_to_string(path).ok().filter(|_| age < RETENTION)
    }

    /// All projects of the user. Their roots are unknown.
    fn all(&self) -> impl Iterator<Item = Self> {
        let entries = self.folder.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten().flatten();
        entries
            .map(|entry| Self { root: PathBuf::new(), folder: entry.path() })
            .filter(|p| p.folder.join("used").is_file())
    }

    /// Removes the data of all projects whose lines have expired.
    fn remove_expired(&self) {
        for project in self.all().filter(|project| project.last_stream().is_none()) {
            if let Ok(Some(_lock)) = project.try_lock() {
                let _retried_by_the_next_run = fs::remove_dir_all(&project.folder);
            }
        }
    }

    /// Returns true if a `serve` or `demo` has taken the default port since the last `stream`.
    fn is_superseded(&self) -> bool {
        self.last_stream() == Some(DEFAULT_ADDRESS.to_string())
            && !self.all().any(|project| project.address_file().running() == Some(DEFAULT_ADDRESS))
            && TcpStream::connect_timeout(&DEFAULT_ADDRESS, PROBE_TIMEOUT).is_ok()
    }
}

fn implied_project(args: &ServerArgs) -> Option<Project> {
    args.addr.is_none().then(|| Project::current(true).ok()).flatten()
}

/// The server that the user named, or the project's if it runs, or the default one.
pub(crate) fn endpoint_for_push(args: &ServerArgs) -> Result<Endpoint, Error> {
    let running = implied_project(args).and_then(|project| Some(project.endpoint(project.address_file().running()?)));
    running.unwrap_or_else(|| args.endpoint())
}

/// Like [`endpoint_for_push`], but opens the project's data if no process has. The caller must
/// leave `joined` at its end.
pub(crate) async fn endpoint_for_reading(
    args: &ServerArgs,
    quiet: bool,
    joined: &mut Option<ProjectServer>,
) -> Result<Arc<Endpoint>, Error> {
    let has_lines = |project: &Project| {
        project.address_file().running().is_some() || (project.last_stream().is_some() && !project.is_superseded())
    };
    let Some(project) = implied_project(args).filter(has_lines) else { return Ok(Arc::new(args.endpoint()?)) };
    if !quiet {
        let text =
            format!("reading the lines of `tailwater stream` in {}; --addr names a server", project.root.display());
        print_status(&Screen::detect(false).err.dim(escape::one_line(&text)).to_string());
    }
    Ok(Arc::clone(&joined.insert(Box::pin(ProjectServer::join(project, Role::Reader)).await?).endpoint))
}
