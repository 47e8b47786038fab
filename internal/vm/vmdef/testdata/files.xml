<domain type='kvm'>
  <name>files</name>
  <uuid>7d1f0c3a9b2e4d6f8a5c1e0b3d7f9a24</uuid>
  <metadata>
    <libosinfo:libosinfo xmlns:libosinfo='http://libosinfo.org/xmlns/libvirt/domain/1.0'><libosinfo:os id='http://microsoft.com/win/10'/></libosinfo:libosinfo>
  </metadata>
  <memory unit='GB'>2</memory>
  <vcpu current='2'>8</vcpu>
  <os firmware='efi'>
    <type arch='x86_64' machine='pc-i440fx-7.2'>hvm</type>
    <firmware><feature enabled='no' name='enrolled-keys'/><feature enabled='yes' name='secure-boot'/></firmware>
  </os>
  <devices>
    <disk type='block' device='disk'><source dev='/dev/vg/data'/><target dev='vdaa' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><target dev='hdc' bus='ide'/><boot order='1'/></disk>
    <disk type='file'>
      <driver name='qemu' type='qcow2'/>
      <source file='/var/lib/libvirt/images/files.qcow2'/>
      <backingStore type='file'><source file='/var/lib/libvirt/images/base.qcow2'/></backingStore>
      <target dev='vdb'/>
      <boot order='2'/>
    </disk>
    <disk type='volume'><source pool='fast' volume='logs'/><target dev='sda' bus='scsi'/><address type='drive' controller='1'/></disk>
    <controller type='scsi' index='1' model='virtio-scsi'/>
    <interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br0'/><model type='virtio-non-transitional'/><boot order='3'/></interface>
    <hostdev mode='subsystem' type='pci'><source><address domain='0x0000' bus='0x03' slot='0x00' function='0x0'/></source></hostdev>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
  </devices>
</domain>
