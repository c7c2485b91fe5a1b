//! The project of the current folder, whose lines `stream` keeps, and the choice between its server
//! and the default one.

mod server;
mod visit;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_client::address_file::AddressFile;
use tailwater_client::{Endpoint, EndpointOptions};
use tailwater_private::files;
use tailwater_source::COMPOSE_FILES;
use tailwater_terminal::{Screen, escape, print_status};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::server::{ProjectServer, Role, temporary_config};
pub(crate) use self::visit::{Lender, Visit, Visitor, lend_store};
use crate::error::Error;
use crate::flags::ServerArgs;

pub(crate) const PRESETS_FILE: &str = ".tailwater.yaml";
const RETENTION: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 3100);
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_NAME_CHARS: usize = 40;

/// The folder for the user's positions and projects.
pub(crate) fn state_folder() -> Result<PathBuf, Error> {
    if let Some(folder) = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from)
        && folder.is_absolute()
    {
        return Ok(folder.join("tailwater"));
    }

    match std::env::home_dir() {
        Some(home) => Ok(home.join(".local/state/tailwater")),
        None => Err(Error::Usage("cannot find the state directory; set HOME or XDG_STATE_HOME".to_owned())),
    }
}

/// A folder of the user, with the place where its lines are kept.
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
        let folder = state_folder()?.join(format!("projects/{name}-{hash:016x}"));

        Ok(Self { root: root.to_owned(), folder })
    }

    /// The nearest folder that is the root of a project, or else the current one.
    pub(crate) fn current() -> Result<Self, Error> {
        Self::nearest(is_root)
    }

    /// Like [`Self::current`], but also takes a folder above in which `stream` has run.
    fn current_for_reading() -> Result<Self, Error> {
        let has_lines = |folder: &Path| Self::at(folder).is_ok_and(|project| project.last_stream().is_some());
        Self::nearest(|folder| is_root(folder) || has_lines(folder))
    }

    fn nearest(is_project: impl Fn(&Path) -> bool) -> Result<Self, Error> {
        let here = std::env::current_dir()
            .map_err(|e| Error::Failed(format!("the current directory no longer exists: {e}")))?;
        let home = std::env::home_dir();

        for folder in here.ancestors() {
            // The home folder holds many projects.
            if Some(folder) == home.as_deref() || folder.parent().is_none() {
                break;
            }
            if is_project(folder) {
                return Self::at(folder);
            }
        }
        Self::at(&here)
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
        let file = files::create(&self.folder.with_added_extension("lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    /// Notes that a `stream` is running with a server at this address.
    fn mark_used(&self, address: SocketAddr) {
        let _full_disk_is_reported_by_pushes = files::write(&self.folder.join("used"), address.to_string());
    }

    /// The address that the last `stream` used. `None` if its lines have expired.
    fn last_stream(&self) -> Option<String> {
        let path = self.folder.join("used");
        let age = fs::metadata(&path).ok()?.modified().ok()?.elapsed().unwrap_or_default();
        if age >= RETENTION {
            return None;
        }

        fs::read_to_string(path).ok()
    }

    /// All projects of the user. Their roots are unknown.
    fn all(&self) -> Vec<Self> {
        let Some(Ok(entries)) = self.folder.parent().map(fs::read_dir) else { return Vec::new() };

        let mut projects = Vec::new();
        for entry in entries.flatten() {
            let folder = entry.path();
            if folder.join("used").is_file() {
                projects.push(Self { root: PathBuf::new(), folder });
            }
        }
        projects
    }

    /// Removes the data of all projects whose lines have expired.
    fn remove_expired(&self) {
        for project in self.all() {
            if project.last_stream().is_none()
                && let Ok(Some(_lock)) = project.try_lock()
            {
                let _retried_by_the_next_run = fs::remove_dir_all(&project.folder);
            }
        }
    }

    /// Returns true if a `serve` or `demo` has taken the default port since the last `stream`.
    fn is_superseded(&self) -> bool {
        self.last_stream() == Some(DEFAULT_ADDRESS.to_string())
            && !self.all().iter().any(|project| project.address_file().running() == Some(DEFAULT_ADDRESS))
            && TcpStream::connect_timeout(&DEFAULT_ADDRESS, PROBE_TIMEOUT).is_ok()
    }
}

fn is_root(folder: &Path) -> bool {
    let mut markers = COMPOSE_FILES.iter().chain(&[PRESETS_FILE, ".git"]);
    markers.any(|name| folder.join(name).exists())
}

/// The project whose server is meant if the user names none.
fn implied_project(args: &ServerArgs) -> Option<Project> {
    if args.addr.is_some() {
        return None;
    }
    Project::current_for_reading().ok()
}

/// The implied project, if its server runs or it has lines.
fn project_for_reading(args: &ServerArgs) -> Option<Project> {
    let has_lines = |project: &Project| {
        project.address_file().running().is_some() || (project.last_stream().is_some() && !project.is_superseded())
    };
    implied_project(args).filter(has_lines)
}

/// The server that the user named, or the project's if it runs, or the default one.
pub(crate) fn endpoint_for_push(args: &ServerArgs) -> Result<Endpoint, Error> {
    if let Some(project) = implied_project(args)
        && let Some(address) = project.address_file().running()
    {
        return project.endpoint(address);
    }
    args.endpoint()
}

/// Like [`endpoint_for_push`], but opens the project's data if no process has. The caller must
/// leave `joined` at its end.
pub(crate) async fn endpoint_for_reading(
    args: &ServerArgs,
    quiet: bool,
    joined: &mut Option<ProjectServer>,
) -> Result<Arc<Endpoint>, Error> {
    let Some(project) = project_for_reading(args) else { return Ok(Arc::new(args.endpoint()?)) };

    if !quiet {
        let text =
            format!("reading the lines of `tailwater stream` in {}; --addr names a server", project.root.display());
        print_status(&Screen::detect(false).err.dim(escape::one_line(&text)).to_string());
    }

    let server = Box::pin(ProjectServer::join(project, Role::Reader)).await?;
    let endpoint = Arc::clone(&server.endpoint);
    *joined = Some(server);
    Ok(endpoint)
}
