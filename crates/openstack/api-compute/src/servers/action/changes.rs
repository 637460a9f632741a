//! Actions that change a server on its current host.

use api::body::{Any, LenientBool, List, Name, Nullable, OrNull, Text};
use api::{Fault, Json};
use axum::response::{IntoResponse, Response};
use http::header::LOCATION;
use http::{HeaderValue, StatusCode};
use node_spec::Failure;
use proto::coordinator::v1::SetPasswordRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use rpc::Verdict;
use serde_json::{Value, json};
use servers::accept::access::require_allowed;
use servers::transition::ActionKind;
use servers::{Access, Rebuild, Server, ServerChange};

use super::{ActionContext, with_password};
use crate::body_types::{AccessV4, AccessV6, Metadata, OneOf};
use crate::fault;
use crate::servers::create::password;
use crate::servers::failure::reason_for;
use crate::servers::records::{DiskConfig, checked_host_name, gather, with_server};
use crate::servers::render::{Depth, Renderer, ServerJson};
use crate::servers::request::{NO_SIGNATURES, NewFile, file, id_from_ref, user_data};

api::body! {
    /// The parameters of a rebuild. Omitted attributes are unchanged.
    pub(super) struct RebuildBody {
        /// The id of an image, or a link to it.
        "imageRef" => image: Text<1, 2048>,
        "name" => name: Option<Name>,
        /// Generated if omitted.
        "adminPass" => admin_password: Option<Text<0, 255>>,
        "metadata" => metadata: Option<Metadata>,
        "description" => description: Nullable<Text<0, 255>> = since(2, 19),
        "key_name" => key_name: Nullable<Text<1, 255>> = since(2, 54),
        /// In base64; null: none.
        "user_data" => user_data: Nullable<Text<0, 65_535>> = since(2, 57),
        "hostname" => host_name: Option<Text<1, 255>> = since(2, 90),
        "personality" => files: OrNull<List<NewFile>> = until(2, 57),
        "accessIPv4" => access_v4: OrNull<AccessV4>,
        "accessIPv6" => access_v6: OrNull<AccessV6>,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
        /// Only false.
        "preserve_ephemeral" => keeps_disk: Option<LenientBool>,
        /// Only null.
        "trusted_image_certificates" => certificates: OrNull<Any> = since(2, 63),
    }
}

api::body! {
    /// The parameters of a rescue.
    struct RescueBody {
        /// Without it the server's own image.
        "rescue_image_ref" => image: OrNull<Text<1, 2048>>,
        /// Generated if omitted.
        "adminPass" => admin_password: OrNull<Text<0, 255>>,
    }
}

api::body! {
    /// The password of a guest's administrator.
    pub(super) struct NewPassword {
        "adminPass" => password: Text<0, 255>,
    }
}

impl ActionContext<'_> {
    pub(super) async fn change(&self, change: ServerChange) -> Result<Response, Fault> {
        self.changed(&change).await.map(|_| StatusCode::ACCEPTED.into_response())
    }

    pub(super) async fn changed(&self, change: &ServerChange) -> Result<Server, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, change.name(), Some(self.id));
        span.note(self.cloud.servers.change(&call, self.caller, self.id, change).await).map_err(fault::create)
    }

    pub(super) async fn rebuild(&self, request: RebuildBody) -> Result<Response, Fault> {
        if request.keeps_disk == Some(true) {
            return Err(Fault::bad_request(
                "preserve_ephemeral is not supported: a rebuild recreates ephemeral disks. Keep data on a volume.",
            ));
        }
        if request.certificates.is_some() {
            return Err(Fault::bad_request(NO_SIGNATURES));
        }
        let admin_password = self.password_or_generated(request.admin_password);
        let rebuild = Rebuild {
            image: id_from_ref(&request.image),
            replaces_volume: self.cx.microversion.at_least(2, 93),
            admin_password: admin_password.clone(),
            name: request.name,
            description: request.description,
            host_name: checked_host_name(request.host_name, self.cx.microversion)?,
            key_name: request.key_name,
            metadata: request.metadata,
            user_data: request.user_data.map(user_data).transpose()?,
            files: request.files.unwrap_or_default().into_iter().map(file).collect::<Result<_, _>>()?,
            access: Access { v4: request.access_v4.and_then(|it| it.0), v6: request.access_v6.and_then(|it| it.0) },
            auto_disk_config: request.disk_config.map(DiskConfig::is_auto),
        };
        let server = self.changed(&ServerChange::Rebuild(Box::new(rebuild))).await?;
        self.rebuild_response(Some(&server), Some(&admin_password)).await
    }

    /// The response to `rebuild`. `pending` is the server with its new image.
    pub(super) async fn rebuild_response(
        &self,
        pending: Option<&Server>,
        password: Option<&str>,
    ) -> Result<Response, Fault> {
        let version = self.cx.microversion;
        let mut around =
            Renderer::new(self.cx, self.caller, if version.at_least(2, 75) { Depth::Full } else { Depth::Update })
                .with_liveness(&self.cloud.directory);
        let mut shown = gather(self.cloud, self.caller, &mut around, self.id).await?;
        if let Some(pending) = pending {
            shown.server.content.clone_from(&pending.content);
        }
        let mut server = json!(ServerJson(&around, &shown));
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
                json!(with_server(self.cloud, self.caller, self.id, crate::servers::request::user_data_of).await?);
            server.as_object_mut().map(|all| all.remove("OS-EXT-SRV-ATTR:user_data"));
        }
        let mut response = (StatusCode::ACCEPTED, Json(json!({ "server": server }))).into_response();
        let location = format!("{}/compute/v2.1/servers/{}", self.cx.platform.public_url, shown.server.id);
        response.headers_mut().extend(HeaderValue::from_str(&location).ok().map(|location| (LOCATION, location)));
        Ok(response)
    }

    pub(super) async fn rescue(&self, request: Value) -> Result<Response, Fault> {
        let request = api::body::read::<OrNull<RescueBody>>(request, self.cx)?;
        let (image, supplied) = request.map(|request| (request.image, request.admin_password)).unwrap_or_default();
        let admin_password = self.password_or_generated(supplied);
        let image = image.as_deref().map(id_from_ref);
        self.changed(&ServerChange::Rescue { image, admin_password: admin_password.clone() }).await?;
        Ok(with_password(Some(&admin_password)))
    }

    pub(super) fn password_or_generated(&self, supplied: Option<String>) -> String {
        supplied.filter(|supplied| !supplied.is_empty()).unwrap_or_else(|| password(self.cloud))
    }

    /// The password is sent to the guest immediately, and is not stored.
    pub(super) async fn change_password(&self, request: NewPassword) -> Result<Response, Fault> {
        let server = with_server(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        self.unlocked(&server).map_err(fault::accept)?;
        require_allowed(&server, ActionKind::ChangePassword).map_err(fault::accept)?;
        let property = |name: &str| server.content.hardware.get(name).map(String::as_str);
        let is_windows = property("os_type").is_some_and(|kind| kind.eq_ignore_ascii_case("windows"));
        let user = self.administrator_of(&server).await?;
        let user = user.unwrap_or_else(|| if is_windows { "Administrator" } else { "root" }.to_owned());
        api::audit::record_server_change(self.cx, &server.id.to_string(), &server.name, server.project.as_str())
            .await?;
        let (call, mut span) = self.cloud.open(self.cx, "changePassword", Some(self.id));
        self.cx.release_slot();
        let mut client = ServersServiceClient::new(self.cloud.coordinator(&call));
        let id = server.id.as_uuid().as_bytes().to_vec().into();
        let answer = client.set_password(SetPasswordRequest { server: id, user, password: request.password }).await;
        span.note(answer.map_err(rpc::Error::from)).map_err(|error| {
            let reason = reason_for(self.caller, &Failure::from_details(error.reason, &error.details), "");
            match error.verdict {
                Verdict::No => Fault::conflict(format!("The password of {} was not changed: {reason}", server.id)),
                Verdict::NotNow => Fault::unavailable(reason),
                Verdict::Unknown => Fault::incomplete(format!(
                    "It is not known whether the password of {} was changed: its host has not answered.",
                    server.id
                )),
            }
        })?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    /// The administrator user that a server's image names.
    async fn administrator_of(&self, server: &Server) -> Result<Option<String>, Fault> {
        let image = self.cloud.view.read(|reader| reader.get_by_text::<images::Image>(&server.content.image)).await??;
        Ok(image.and_then(|(mut image, _)| image.properties.remove("os_admin_user")))
    }
}
