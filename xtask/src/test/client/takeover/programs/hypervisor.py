"""Nova's fake driver, with the disks that its libvirt driver would have, and with real guests.

A server's metadata selects them. With `disk=local` its root disk is a file, otherwise `vms/ID_disk`. With `guest=real`
QEMU runs it, with Nova's config drive, and with no network except a forwarded SSH port. Volumes are not hot-plugged.
"""

import json
import shutil
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from nova import conf, objects
from nova.api.metadata.base import InstanceMetadata
from nova.compute import task_states
from nova.image import glance
from nova.virt import fake

from processes import attempt, find_free_port, run


class Guest:
    def __init__(self, instance: Any) -> None:
        self.dir = Path(conf.CONF.instances_path, instance.uuid)
        self.monitor = f"/run/monitor-{instance.uuid}"
        self.image = f"vms/{instance.uuid}_disk"
        self.is_local = instance.metadata.get("disk") == "local"
        self.root = str(self.dir / "disk") if self.is_local else f"rbd:{self.image}"
        self.process: subprocess.Popen[bytes] | None = None

    def create_root(self, instance: Any) -> None:
        parent = f"images/{instance.image_ref}@snap"
        if self.is_local:
            run("rbd", "export", parent, self.root)
        else:
            run("rbd", "clone", parent, self.image)
        if instance.flavor.root_gb:
            run("qemu-img", "resize", "-f", "raw", self.root, f"{instance.flavor.root_gb}G")

    def start(self, context: Any, instance: Any, network_info: Any) -> None:
        disks = [self.root] if instance.image_ref else []
        mappings = objects.BlockDeviceMappingList.get_by_instance_uuid(context, instance.uuid)
        for mapping in sorted(mappings, key=lambda mapping: mapping.device_name):
            if mapping.is_volume:
                disks.append("rbd:" + json.loads(mapping.connection_info)["data"]["name"])
        # A missing disk fails the start, also of a fake guest.
        for disk in disks:
            run("qemu-img", "info", "-f", "raw", disk)
        if instance.metadata.get("guest") != "real":
            return
        words = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", str(instance.flavor.memory_mb)]
        words += ["-uuid", instance.uuid, "-smbios", "type=1,product=OpenStack Nova", "-device", "virtio-rng"]
        words += ["-serial", f"file:{self.dir}/console.log", "-monitor", f"unix:{self.monitor},server,nowait"]
        for disk in disks:
            words += ["-drive", f"if=virtio,format=raw,file={disk}"]
        drive = self.write_config_drive(instance, network_info)
        words += ["-drive", f"if=virtio,readonly=on,driver=vvfat,label=config-2,dir={drive}"]
        port = find_free_port()
        (self.dir / "ssh-port").write_text(str(port))
        words += ["-netdev", f"user,id=nic,restrict=on,hostfwd=tcp:127.0.0.1:{port}-:22"]
        words += ["-device", f"virtio-net,netdev=nic,romfile=,mac={network_info[0]['address']}"]
        self.process = subprocess.Popen(words)

    def write_config_drive(self, instance: Any, network_info: Any) -> Path:
        for name, data in InstanceMetadata(instance, network_info=network_info).metadata_for_config_drive():
            path = self.dir / "drive" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data.encode() if isinstance(data, str) else data)
        return self.dir / "drive"

    def stop(self, timeout: int) -> None:
        if not self.process:
            return
        # A guest that is still booting misses the power button.
        for _ in range(timeout // 5):
            with socket.socket(socket.AF_UNIX) as monitor, suppress(OSError, subprocess.TimeoutExpired):
                monitor.connect(self.monitor)
                monitor.sendall(b"system_powerdown\n")
                self.process.wait(5)
        self.process.terminate()
        self.process.wait()
        self.process = None


class Hypervisor(fake.FakeDriverWithoutFakeNodes):  # type: ignore[misc]
    def init_host(self, host: str) -> None:
        super().init_host(host)
        self.guests: dict[str, Guest] = {}

    def default_root_device_name(self, *rest: Any) -> str:
        """The names of the other disks follow from it, and show their bus."""
        return "/dev/vda"

    def spawn(self, context: Any, instance: Any, *rest: Any, **options: Any) -> None:
        guest = self.guests[instance.uuid] = Guest(instance)
        guest.dir.mkdir(exist_ok=True)
        if instance.image_ref:
            guest.create_root(instance)
        guest.start(context, instance, options["network_info"])
        super().spawn(context, instance, *rest, **options)

    def power_on(self, context: Any, instance: Any, network_info: Any, *rest: Any, **options: Any) -> None:
        guest = self.guests[instance.uuid]
        # Reboots arrive here too.
        guest.stop(conf.CONF.shutdown_timeout)
        guest.start(context, instance, network_info)
        super().power_on(context, instance, network_info)

    def power_off(self, instance: Any, timeout: int = 0, retry_interval: int = 0) -> None:
        self.guests[instance.uuid].stop(timeout)
        super().power_off(instance)

    def destroy(self, context: Any, instance: Any, *rest: Any, **options: Any) -> None:
        if guest := self.guests.pop(instance.uuid, None):
            guest.stop(0)
            shutil.rmtree(guest.dir)
        # The libvirt driver selects the images by this prefix too.
        for name in run("rbd", "ls", "vms").split():
            if name.startswith(instance.uuid):
                attempt("rbd", "rm", f"vms/{name}")
        super().destroy(context, instance, *rest, **options)

    def snapshot(self, context: Any, instance: Any, image_id: str, update_task_state: Any) -> None:
        guest = self.guests[instance.uuid]
        copy = guest.dir / image_id
        update_task_state(task_state=task_states.IMAGE_PENDING_UPLOAD)
        run("qemu-img", "convert", "-U", "-f", "raw", "-O", "qcow2", guest.root, copy)
        update_task_state(task_state=task_states.IMAGE_UPLOADING, expected_state=task_states.IMAGE_PENDING_UPLOAD)
        with copy.open("rb") as data:
            glance.API().update(context, image_id, {"disk_format": "qcow2", "container_format": "bare"}, data)
        copy.unlink()
