//! Gets the image of a container before it starts.

use std::time::Duration;

use tiebeam_api::deployment::PullPolicy;
use tiebeam_deployments::InstanceState;
use tiebeam_docker::{DockerError, Image, PullProgress, RegistryLogin};
use tiebeam_kv::settings::Settings;
use tiebeam_world::{lock, now, timeout};

use crate::error::{ImageError, PULL_TIMEOUT_HINT};
use crate::instance::Instance;
use crate::variables::read_secret;

/// The shortest time between two reports of a pull's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How long the start of an image that the node has waits for a login. The cores may be away.
const LOGIN_WAIT: Duration = Duration::from_secs(3);

/// The names of the login and its password among the instance's secrets. No variable has a dot.
const LOGIN_KEY: &str = "image.login";
const PASSWORD_KEY: &str = "image.password";

const LOGIN_HINT: &str = "hint: a private image needs image.login, or docker login as the node's user";

/// Pulls the image if necessary, and reports its digest. Returns the name from which the container is created.
pub(super) async fn prepare(instance: &Instance, mut image: Image) -> Result<String, ImageError> {
    let tagged = image.clone();
    let pinned = instance.running().assignment.terms.image_digest.clone().or_else(|| instance.image_digest());
    if let Some(digest) = &pinned {
        image = image.at_digest(digest);
    }

    let exists = image.exists().await?;
    let digest = match pinned {
        // A restart needs neither the cores nor the registry.
        Some(digest) if exists => Some(digest),
        _ if exists && instance.spec.image.pull == PullPolicy::Missing => local_digest(instance, image.clone()).await?,
        Some(digest) => match pull(instance, image.clone()).await {
            Ok(_) => Some(digest),
            Err(error) => return use_loaded_image(instance, tagged, error).await,
        },
        None => pull(instance, image.clone()).await?,
    };

    if let Some(digest) = digest {
        image = image.at_digest(&digest);
        instance.set_image_digest(digest);
    }
    Ok(image.name().to_owned())
}

/// Lets a node that can't pull the version's digest run what `docker load` has put under the tag. Such an image has
/// lost its digest. One with another digest is known to differ, and doesn't run.
async fn use_loaded_image(instance: &Instance, tagged: Image, pull_error: ImageError) -> Result<String, ImageError> {
    if instance.spec.image.pull != PullPolicy::Missing || tagged.exists().await != Ok(true) {
        return Err(pull_error);
    }

    let name = tagged.name().to_owned();
    if local_digest(instance, tagged).await?.is_some() {
        return Err(ImageError::OtherDigest { image: name, pull_error: Box::new(pull_error) });
    }

    let reason = instance.public_reason(pull_error.to_string());
    instance.note(&format!("runs this node's {name}, whose digest is unknown: {reason}"));
    Ok(name)
}

async fn local_digest(instance: &Instance, mut image: Image) -> Result<Option<String>, ImageError> {
    if let Ok(found) = timeout(LOGIN_WAIT, find_login(instance, &image)).await
        && let Ok(login) = found?
    {
        image = image.login(login);
    }
    Ok(image.digest().await?)
}

async fn pull(instance: &Instance, mut image: Image) -> Result<Option<String>, ImageError> {
    let login = find_login(instance, &image).await?;
    if let Ok(login) = &login {
        image = image.login(login.clone());
    }
    let image = image.pull_timeout(instance.spec.image.pull_timeout.duration());
    let name = image.name();

    // After a timeout the instance stays failed, so that an update doesn't wait for a second one.
    let has_timed_out =
        matches!(instance.report().state, InstanceState::Failed(reason) if reason.ends_with(PULL_TIMEOUT_HINT));

    instance.note(&format!("pulls the image {name}"));
    let mut report_due = now();
    let mut report = |progress: &PullProgress| {
        if !has_timed_out && now() >= report_due {
            report_due = now() + PROGRESS_INTERVAL;
            instance.set_preparing(Some(format!("pulling the image {name}: {progress}")));
        }
    };
    report(&PullProgress::default());

    image.pull(&mut report).await.map_err(|error| match (&error, login) {
        (DockerError::PullTimedOut { .. }, _) => ImageError::PullTimedOut { error },
        (DockerError::Refused { .. }, Err(NoLogin(why_no_login))) => {
            ImageError::RefusedWithoutLogin { error: Box::new(error), why_no_login }
        }
        _ => ImageError::Docker(error),
    })
}

/// Why a pull has no login. That is no error yet, because the image may be public.
struct NoLogin(String);

/// Takes the login from the deployment's secret, or else from Docker's configuration on the node.
async fn find_login(instance: &Instance, image: &Image) -> Result<Result<RegistryLogin, NoLogin>, ImageError> {
    if let Some(path) = &instance.spec.image.login {
        return read_login(instance, path).await.map(Ok);
    }
    Ok(match RegistryLogin::from_docker_config(image.name()).await {
        Ok(Some(login)) => Ok(login),
        Ok(None) => Err(NoLogin(LOGIN_HINT.to_owned())),
        Err(error) => Err(NoLogin(error.to_string())),
    })
}

async fn read_login(instance: &Instance, path: &str) -> Result<RegistryLogin, ImageError> {
    let context = &instance.host.context;
    let settings = Settings::new(context.kv.clone(), &*context.name);
    let known = lock(&instance.secrets).get(LOGIN_KEY).cloned();
    let secret = read_secret(&settings, path, known)
        .await
        .map_err(|error| ImageError::UnreadableLogin { error: Box::new(error) })?;

    let Some((user, password)) = secret.trim_start_matches('\u{feff}').trim().split_once(':') else {
        return Err(ImageError::MalformedLogin { path: path.to_owned() });
    };

    let mut secrets = lock(&instance.secrets);
    secrets.insert(LOGIN_KEY.to_owned(), secret.clone());
    secrets.insert(PASSWORD_KEY.to_owned(), password.to_owned());
    Ok(RegistryLogin::new(user, password))
}
