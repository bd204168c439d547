//! The user as which a program runs.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A user of the node's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

impl Account {
    /// Looks up a name or a number. It reads the files itself, as runc does, since a static program has no name
    /// service.
    pub(crate) fn find(user: &str) -> io::Result<Self> {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        Self::parse(user, &read("/etc/passwd"), &read("/etc/group"))
            .ok_or_else(|| io::Error::other(format!("process.user is {user:?}, which /etc/passwd of this node lacks")))
    }

    /// Returns whether the node itself runs as this user.
    pub(crate) fn is_own(&self) -> bool {
        self.uid == rustix::process::geteuid().as_raw()
    }

    /// Fails if a directory above `path` is closed to this user, as the node's data directory usually is.
    pub(crate) fn check_reaches(&self, path: &Path) -> io::Result<()> {
        if self.uid == 0 {
            return Ok(());
        }

        for dir in path.ancestors().skip(1) {
            let metadata = dir.metadata()?;
            let search = if metadata.uid() == self.uid {
                0o100
            } else if metadata.gid() == self.gid || self.groups.contains(&metadata.gid()) {
                0o010
            } else {
                0o001
            };
            if metadata.mode() & search == 0 {
                let hint = "move the node's directory of services to where the user can reach it, and set services.dir";
                return Err(io::Error::other(format!("user {} can't enter {dir:?}; hint: {hint}", self.name)));
            }
        }
        Ok(())
    }

    fn parse(user: &str, passwd: &str, group: &str) -> Option<Self> {
        let number = user.parse::<u32>().ok();
        let mut accounts = passwd.lines().filter_map(Self::of_line);
        let Some(mut account) = accounts.find(|account| account.name == user || Some(account.uid) == number) else {
            let id = number?;
            return Some(Self { name: user.to_owned(), uid: id, gid: id, groups: Vec::new(), home: "/".to_owned() });
        };

        for line in group.lines() {
            if let [_, _, gid, members] = line.split(':').collect::<Vec<_>>()[..]
                && members.split(',').any(|member| member == account.name)
            {
                account.groups.extend(gid.parse::<u32>().ok());
            }
        }
        Some(account)
    }

    fn of_line(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.split(':').collect();
        let [name, _, uid, gid, _, home, _] = fields[..] else { return None };
        Some(Self {
            name: name.to_owned(),
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
            groups: Vec::new(),
            home: home.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(user: &str) -> Option<Account> {
        let passwd = "root:x:0:0::/root:/bin/sh\nbroken\nweb:x:4711:4712:Web:/srv/web:/bin/false\n";
        Account::parse(user, passwd, "adm:x:4:webmaster\nvideo:x:44:ada,web\n")
    }

    #[test]
    fn user_is_found_by_name_or_number_and_an_unknown_number_gets_no_other_group() {
        let web = Account { name: "web".into(), uid: 4711, gid: 4712, groups: vec![44], home: "/srv/web".into() };
        assert_eq!(find("web").unwrap(), web);
        assert_eq!(find("4711").unwrap(), web);
        assert_eq!(find("900").map(|account| (account.gid, account.groups.len())), Some((900, 0)));
        assert_eq!(find("ada"), None);
    }

    #[test]
    fn closed_directory_is_named() {
        use std::os::unix::fs::PermissionsExt as _;

        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)).unwrap();
        let web = find("web").unwrap();
        let error = web.check_reaches(&dir.path().join("data")).unwrap_err().to_string();
        assert!(error.starts_with(&format!("user web can't enter {:?}", dir.path())), "{error}");
        web.check_reaches(Path::new("/usr/bin")).unwrap();
    }
}
