//! Actions by which a server becomes another where it is.

use api::body::{Any, List, Name, Nullable, OrNull, Text, Truth};
use api::{Fault, Json};
use axum::response::{IntoResponse, Response};
use http::header::LOCATION;
use http::{HeaderValue, StatusCode};
use proto::coordinator::v1::SetPasswordRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use rpc::Verdict;
use serde_json::{Value, json};
use servers::accept::{Rebuild, ServerChange};
use servers::{AcceptError, Access, Server, VmState};

use super::{At, with_password};
use crate::fault;
use crate::kinds::{AccessV4, AccessV6, Metadata, OneOf};
use crate::presence::presence;
use crate::servers::create::password;
use crate::servers::records::{DiskConfig, checked_host_name, gather, with};
use crate::servers::request::{NO_SIGNATURES, NewFile, file, last_part, user_data};
use crate::servers::shown::{Around, Depth, Whole};

api::body! {
    /// What a server begins anew with. What is not said stays.
    pub(super) struct Rebuilt {
        /// The id of an image, or a link to it.
        "imageRef" => image: Text<1, 2048>,
        "name" => name: Option<Name>,
        /// Without it one is drawn.
        "adminPass" => admin_password: Option<Text<0, 255>>,
        "metadata" => metadata: Option<Metadata>,
        "description" => description: Nullable<Text<0, 255>> = since(2, 19),
        "key_name" => key_name: Nullable<Text<1, 255>> = since(2, 54),
        /// In base64; null: none.
        "user_data" => user_data: Nullable<Text<0, 65_535>> = since(2, 57),
        "hostname" => host_name: Option<Text<2, 255>> = since(2, 90),
        "personality" => files: OrNull<List<NewFile>> = until(2, 57),
        "accessIPv4" => access_v4: OrNull<AccessV4>,
        "accessIPv6" => access_v6: OrNull<AccessV6>,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
        /// Only false.
        "preserve_ephemeral" => keeps_disk: Option<Truth>,
        /// Only null.
        "trusted_image_certificates" => certificates: OrNull<Any> = since(2, 63),
    }
}

api::body! {
    /// What a server is rescued with.
    struct Rescued {
        /// Without it the server's own image.
        "rescue_image_ref" => image: OrNull<Text<1, 2048>>,
        /// Without it one is drawn.
        "adminPass" => admin_password: OrNull<Text<0, 255>>,
    }
}

api::body! {
    /// The password of a guest's administrator.
    pub(super) struct NewPassword {
        "adminPass" => password: Text<0, 255>,
    }
}

impl At<'_> {
    pub(super) async fn change(&self, change: ServerChange) -> Result<Response, Fault> {
        self.changed(&change).await.map(|_| StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn changed(&self, change: &ServerChange) -> Result<Server, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, change.name(), Some(self.id));
        span.note(self.cloud.servers.change(&call, self.caller, self.id, change).await).map_err(fault::create)
    }

    pub(super) async fn rebuild(&self, asked: Rebuilt) -> Result<Response, Fault> {
        if asked.keeps_disk == Some(true) {
            return Err(Fault::bad_request("preserve_ephemeral: a server has one disk of its own, which begins anew."));
        }
        if asked.certificates.is_some() {
            return Err(Fault::bad_request(NO_SIGNATURES));
        }
        let admin_password = self.given_or_drawn(asked.admin_password);
        let rebuild = Rebuild {
            image: last_part(&asked.image),
            replaces_volume: self.cx.microversion.at_least(2, 93),
            admin_password: admin_password.clone(),
            name: asked.name,
            description: asked.description,
            host_name: checked_host_name(asked.host_name, self.cx.microversion)?,
            key_name: asked.key_name,
            metadata: asked.metadata,
            user_data: asked.user_data.map(user_data).transpose()?,
            files: asked.files.unwrap_or_default().into_iter().map(file).collect::<Result<_, _>>()?,
            access: Access { v4: asked.access_v4.and_then(|it| it.0), v6: asked.access_v6.and_then(|it| it.0) },
            auto_disk_config: asked.disk_config.map(DiskConfig::is_auto),
        };
        let server = self.changed(&ServerChange::Rebuild(Box::new(rebuild))).await?;
        self.rebuilt(Some(&server), Some(&admin_password)).await
    }

    /// The answer to `rebuild`. `to_be`: the server with the image that it is to have.
    pub(super) async fn rebuilt(&self, to_be: Option<&Server>, password: Option<&str>) -> Result<Response, Fault> {
        let version = self.cx.microversion;
        let mut around =
            Around::new(self.cx, self.caller, if version.at_least(2, 75) { Depth::Full } else { Depth::Update });
        if around.needs_presence() {
            around.with_presence(presence(self.cloud));
        }
        let mut shown = gather(self.cloud, self.caller, &mut around, self.id).await?;
        if let Some(to_be) = to_be {
            shown.server.content.clone_from(&to_be.content);
        }
        let mut server = json!(Whole(&around, &shown));
        if !version.at_least(2, 75) {
            let networks = server["addresses"].as_object_mut().into_iter().flat_map(|all| all.values_mut());
            let addresses = networks.filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut);
            addresses.for_each(|address| address.retain(|name, _| !name.starts_with("OS-EXT-")));
        }
        if let Some(password) = password {
            server["adminPass"] = json!(password);
        }
        if version.at_least(2, 54) {
            server["key_name"] = json!(shown.server.key.as_ref().map(|(name, _)| name));
        }
        if version.at_least(2, 57) {
            server["user_data"] =
                json!(with(self.cloud, self.caller, self.id, crate::servers::request::user_data_of).await?);
            server.as_object_mut().map(|all| all.remove("OS-EXT-SRV-ATTR:user_data"));
        }
        let mut response = (StatusCode::ACCEPTED, Json(json!({ "server": server }))).into_response();
        let place = format!("{}/compute/v2.1/servers/{}", self.cx.platform.public_url, shown.server.id);
        response.headers_mut().extend(HeaderValue::from_str(&place).ok().map(|place| (LOCATION, place)));
        Ok(response)
    }

    pub(super) async fn rescue(&self, asked: Value) -> Result<Response, Fault> {
        let asked = api::body::read::<OrNull<Rescued>>(asked, self.cx)?;
        let (image, given) = asked.map(|asked| (asked.image, asked.admin_password)).unwrap_or_default();
        let admin_password = self.given_or_drawn(given);
        let image = image.as_deref().map(last_part);
        self.changed(&ServerChange::Rescue { image, admin_password: admin_password.clone() }).await?;
        Ok(with_password(Some(&admin_password)))
    }

    pub(super) fn given_or_drawn(&self, given: Option<String>) -> String {
        given.filter(|given| !given.is_empty()).unwrap_or_else(|| password(self.cloud))
    }

    /// The guest is told at once, and the password is stored nowhere.
    pub(super) async fn change_password(&self, asked: NewPassword) -> Result<Response, Fault> {
        let server = with(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        self.unlocked(&server).map_err(fault::accept)?;
        if server.state != VmState::Active || server.task.is_some() {
            let text = format!("Cannot 'changePassword' instance {} while it is {}", server.id, server.status());
            return Err(fault::accept(AcceptError::Conflict(text)));
        }
        let said = |name: &str| server.content.hardware.get(name).map(String::as_str);
        let is_windows = said("os_type").is_some_and(|kind| kind.eq_ignore_ascii_case("windows"));
        let user = self.administrator_of(&server).await?;
        let user = user.unwrap_or_else(|| if is_windows { "Administrator" } else { "root" }.to_owned());
        let (call, mut span) = self.cloud.open(self.cx, "changePassword", Some(self.id));
        let mut client = ServersServiceClient::new(self.cloud.coordinator(&call));
        let id = server.id.as_uuid().as_bytes().to_vec().into();
        let answer = client.set_password(SetPasswordRequest { server: id, user, password: asked.password }).await;
        span.note(answer.map_err(rpc::Error::from)).map_err(|error| match error.verdict {
            Verdict::No => Fault::conflict(format!("The password of {} was not changed: {}", server.id, error.reason)),
            Verdict::NotNow | Verdict::Unknown => Fault::unavailable(error.reason),
        })?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    /// Whom a server's image names as its administrator.
    async fn administrator_of(&self, server: &Server) -> Result<Option<String>, Fault> {
        let image = self.cloud.view.read(|reader| reader.get::<images::Image>(&server.content.image)).await??;
        Ok(image.and_then(|(mut image, _)| image.properties.remove("os_admin_user")))
    }
}
