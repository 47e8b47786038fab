// A test libnvidia-ml with eight A100 GPUs in NVLink pairs. It is compiled against the real nvml.h,
// so its signatures and structures are NVIDIA's. Files in the directory CONTROL inject faults, and
// the MIG state lives in a mapped file there, as it would in the driver.
#define NVML_NO_UNVERSIONED_FUNC_DEFS
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>
#include "nvml.h"

enum { GPUS = 8, SLICES = 7, LINKS = 12 };

// A unit is a GPU (slot 0) or one of its MIG instances. Every handle points to one.
typedef struct { int gpu, slot, mig, slices, compute; } unit;
static unit (*units)[1 + SLICES];
static const int profile_slices[] = {1, 2, 3, 4, 7};
static const unsigned long long slice_mib[] = {81920, 9728, 19968, 40192, 40192, 0, 0, 80896};

#define U(h) ((unit *)(h).handle)
#define OK return NVML_SUCCESS

// control returns the number in the file CONTROL/<name><gpu>, or 0.
static int control(const char *name, int gpu, int consume) {
	char path[4096];
	int value = 0;
	snprintf(path, sizeof path, gpu < 0 ? "%s/%s" : "%s/%s%d", CONTROL, name, gpu);
	FILE *f = fopen(path, "r");
	if (!f) return 0;
	if (fscanf(f, "%d", &value) == 1 && consume) unlink(path);
	fclose(f);
	return value;
}

nvmlReturn_t nvmlInit_v2(void) {
	if (control("mismatch", -1, 0)) return NVML_ERROR_LIB_RM_VERSION_MISMATCH;
	int fd = open(CONTROL "/state", O_RDWR | O_CREAT, 0600);
	if (fd < 0 || ftruncate(fd, GPUS * sizeof *units)) return NVML_ERROR_UNKNOWN;
	units = mmap(0, GPUS * sizeof *units, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	for (int g = 0; g < GPUS; g++)
		for (int s = 0; s <= SLICES; s++) units[g][s].gpu = g, units[g][s].slot = s;
	OK;
}
const char *nvmlErrorString(nvmlReturn_t r) { return r == NVML_ERROR_INSUFFICIENT_RESOURCES ? "Insufficient Resources" : "Unknown Error"; }
nvmlReturn_t nvmlSystemGetDriverVersion(char *s, unsigned n) { snprintf(s, n, "550.54.15"); OK; }
nvmlReturn_t nvmlDeviceGetCount_v2(unsigned *n) {
	if (control("hang", -1, 0)) sleep(600);
	if (control("crash", -1, 0)) _exit(1);
	*n = GPUS;
	OK;
}
nvmlReturn_t nvmlDeviceGetHandleByIndex_v2(unsigned i, nvmlDevice_t *d) { d->handle = (void *)units[i]; OK; }
nvmlReturn_t nvmlDeviceGetHandleByUUID(const char *s, nvmlDevice_t *d) { return nvmlDeviceGetHandleByIndex_v2(s[4] - '0', d); }
nvmlReturn_t nvmlDeviceGetUUID(nvmlDevice_t d, char *s, unsigned n) {
	snprintf(s, n, U(d)->slot ? "MIG-%d-%d-%d" : "GPU-%d", U(d)->gpu, U(d)->slot, U(d)->slices);
	OK;
}
nvmlReturn_t nvmlDeviceGetName(nvmlDevice_t d, char *s, unsigned n) { snprintf(s, n, control("nvswitch", -1, 0) ? "NVIDIA A100-SXM4-80GB" : "NVIDIA A100 80GB PCIe"); OK; }
// Minor numbers do not follow the PCI order on real hosts either.
nvmlReturn_t nvmlDeviceGetMinorNumber(nvmlDevice_t d, unsigned *n) { *n = GPUS - 1 - U(d)->gpu; OK; }
nvmlReturn_t nvmlDeviceGetPciInfo_v3(nvmlDevice_t d, nvmlPciInfo_t *p) { *p = (nvmlPciInfo_t){.domain = 0xfade, .bus = U(d)->gpu}; OK; }
nvmlReturn_t nvmlDeviceGetCudaComputeCapability(nvmlDevice_t d, int *major, int *minor) { *major = 8, *minor = 0; OK; }
nvmlReturn_t nvmlDeviceGetMemoryInfo(nvmlDevice_t d, nvmlMemory_t *m) {
	if (control("lost", U(d)->gpu, 0)) return NVML_ERROR_GPU_IS_LOST;
	*m = (nvmlMemory_t){.total = slice_mib[U(d)->slices] << 20, .used = 1 << 30};
	OK;
}
nvmlReturn_t nvmlDeviceGetUtilizationRates(nvmlDevice_t d, nvmlUtilization_t *u) {
	u->gpu = 10 * U(d)->gpu;
	return U(d)->mig ? NVML_ERROR_NOT_SUPPORTED : NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetTemperature(nvmlDevice_t d, nvmlTemperatureSensors_t s, unsigned *n) { *n = 41; OK; }
nvmlReturn_t nvmlDeviceGetPowerUsage(nvmlDevice_t d, unsigned *n) { *n = 65000; OK; }
nvmlReturn_t nvmlDeviceGetTotalEccErrors(nvmlDevice_t d, nvmlMemoryErrorType_t e, nvmlEccCounterType_t c, unsigned long long *n) {
	*n = control("ecc", U(d)->gpu, 0);
	OK;
}
// processes reads the lines "PID MiB" of CONTROL/<name><gpu>, and notes the call in CONTROL/listed<gpu>.
static nvmlReturn_t processes(const char *name, nvmlDevice_t d, unsigned *n, nvmlProcessInfo_t *p) {
	char path[4096], line[64];
	snprintf(path, sizeof path, "%s/listed%d", CONTROL, U(d)->gpu);
	close(creat(path, 0600));
	if (control("noprocesses", U(d)->gpu, 0)) return NVML_ERROR_NOT_SUPPORTED;
	unsigned space = *n, pid;
	snprintf(path, sizeof path, "%s/%s%d", CONTROL, name, U(d)->gpu);
	FILE *f = fopen(path, "r");
	for (*n = 0; f && fgets(line, sizeof line, f);) {
		unsigned long long mib;
		int fields = sscanf(line, "%u %llu", &pid, &mib);
		if (fields > 0 && (*n)++ < space) p[*n - 1] = (nvmlProcessInfo_t){.pid = pid, .usedGpuMemory = fields == 2 ? mib << 20 : NVML_VALUE_NOT_AVAILABLE};
	}
	if (f) fclose(f);
	return *n > space ? NVML_ERROR_INSUFFICIENT_SIZE : NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetComputeRunningProcesses_v3(nvmlDevice_t d, unsigned *n, nvmlProcessInfo_t *p) { return processes("process", d, n, p); }
nvmlReturn_t nvmlDeviceGetGraphicsRunningProcesses_v3(nvmlDevice_t d, unsigned *n, nvmlProcessInfo_t *p) { return processes("graphics", d, n, p); }
nvmlReturn_t nvmlDeviceGetMPSComputeRunningProcesses_v3(nvmlDevice_t d, unsigned *n, nvmlProcessInfo_t *p) { return processes("mps", d, n, p); }

nvmlReturn_t nvmlDeviceGetNvLinkState(nvmlDevice_t d, unsigned link, nvmlEnableState_t *s) {
	*s = control("linksdown", U(d)->gpu, 0) ? NVML_FEATURE_DISABLED : NVML_FEATURE_ENABLED;
	return link < LINKS ? NVML_SUCCESS : NVML_ERROR_INVALID_ARGUMENT;
}
nvmlReturn_t nvmlDeviceGetNvLinkRemoteDeviceType(nvmlDevice_t d, unsigned link, nvmlIntNvLinkDeviceType_t *t) {
	*t = control("nvswitch", -1, 0) ? NVML_NVLINK_DEVICE_TYPE_SWITCH : NVML_NVLINK_DEVICE_TYPE_GPU;
	OK;
}
// GPU n is linked to GPU n+4, so that neighbors are the wrong choice.
nvmlReturn_t nvmlDeviceGetNvLinkRemotePciInfo_v2(nvmlDevice_t d, unsigned link, nvmlPciInfo_t *p) {
	*p = (nvmlPciInfo_t){.domain = 0xfade, .bus = U(d)->gpu ^ 4};
	OK;
}

nvmlReturn_t nvmlDeviceGetGpuFabricInfo(nvmlDevice_t d, nvmlGpuFabricInfo_t *f) {
	*f = (nvmlGpuFabricInfo_t){.state = control("fabric", U(d)->gpu, 0), .status = control("fabricstatus", U(d)->gpu, 0)};
	f->cliqueId = control("clique", U(d)->gpu, 0);
	for (int i = 0, first = control("cluster", -1, 0); first && i < NVML_GPU_FABRIC_UUID_LEN; i++) f->clusterUuid[i] = first + i;
	OK;
}

static unsigned long long registered[GPUS];
nvmlReturn_t nvmlEventSetCreate(nvmlEventSet_t *s) { OK; }
nvmlReturn_t nvmlDeviceRegisterEvents(nvmlDevice_t d, unsigned long long types, nvmlEventSet_t s) { registered[U(d)->gpu] = types; OK; }
nvmlReturn_t nvmlEventSetWait_v2(nvmlEventSet_t s, nvmlEventData_t *e, unsigned ms) {
	for (int g = 0; g < GPUS; g++)
		if (registered[g] & nvmlEventTypeXidCriticalError && (e->eventData = control("xid", g, 1))) {
			e->eventType = nvmlEventTypeXidCriticalError;
			return nvmlDeviceGetHandleByIndex_v2(g, &e->device);
		}
	return NVML_ERROR_TIMEOUT;
}

nvmlReturn_t nvmlDeviceGetMigMode(nvmlDevice_t d, unsigned *current, unsigned *pending) { *current = *pending = U(d)->mig; OK; }
// The change resets the GPU, which a client that is registered for its events prevents.
nvmlReturn_t nvmlDeviceSetMigMode(nvmlDevice_t d, unsigned mode, nvmlReturn_t *activation) {
	*activation = registered[U(d)->gpu] ? NVML_ERROR_IN_USE : NVML_SUCCESS;
	if (*activation == NVML_SUCCESS) U(d)->mig = mode;
	OK;
}
nvmlReturn_t nvmlDeviceGetMaxMigDeviceCount(nvmlDevice_t d, unsigned *n) { *n = SLICES; OK; }
nvmlReturn_t nvmlDeviceGetMigDeviceHandleByIndex(nvmlDevice_t d, unsigned i, nvmlDevice_t *m) {
	m->handle = (void *)(U(d) + 1 + i);
	return U(*m)->compute ? NVML_SUCCESS : NVML_ERROR_NOT_FOUND;
}
nvmlReturn_t nvmlDeviceGetAttributes_v2(nvmlDevice_t d, nvmlDeviceAttributes_t *a) {
	a->gpuInstanceSliceCount = U(d)->slices, a->computeInstanceSliceCount = U(d)->compute, a->memorySizeMB = slice_mib[U(d)->slices];
	OK;
}
nvmlReturn_t nvmlDeviceGetGpuInstanceId(nvmlDevice_t d, unsigned *n) { *n = U(d)->slot; OK; }
nvmlReturn_t nvmlDeviceGetComputeInstanceId(nvmlDevice_t d, unsigned *n) { *n = 0; OK; }
// A profile's ID is its number of slices.
nvmlReturn_t nvmlDeviceGetGpuInstanceProfileInfo(nvmlDevice_t d, unsigned profile, nvmlGpuInstanceProfileInfo_t *p) {
	if (profile > 4 || !U(d)->mig) return NVML_ERROR_NOT_SUPPORTED;
	p->id = p->sliceCount = profile_slices[profile];
	p->instanceCount = SLICES / p->id, p->memorySizeMB = slice_mib[p->id];
	OK;
}
nvmlReturn_t nvmlDeviceCreateGpuInstance(nvmlDevice_t d, unsigned id, nvmlGpuInstance_t *gi) {
	int used = 0;
	for (unit *u = U(d) + SLICES; u > U(d); u--) {
		used += u->slices;
		if (!u->slices) gi->handle = (void *)u;
	}
	if (used + id > SLICES) return NVML_ERROR_INSUFFICIENT_RESOURCES;
	U(*gi)->slices = id;
	OK;
}
nvmlReturn_t nvmlDeviceGetGpuInstances(nvmlDevice_t d, unsigned id, nvmlGpuInstance_t *gi, unsigned *n) {
	*n = 0;
	for (unit *u = U(d) + SLICES; u > U(d); u--)
		if (u->slices == id) gi[(*n)++].handle = (void *)u;
	OK;
}
nvmlReturn_t nvmlGpuInstanceDestroy(nvmlGpuInstance_t gi) {
	if (U(gi)->compute) return NVML_ERROR_IN_USE;
	U(gi)->slices = 0;
	OK;
}
nvmlReturn_t nvmlGpuInstanceGetComputeInstanceProfileInfo(nvmlGpuInstance_t gi, unsigned profile, unsigned engine, nvmlComputeInstanceProfileInfo_t *p) {
	if (profile > 4 || profile_slices[profile] > U(gi)->slices) return NVML_ERROR_NOT_SUPPORTED;
	p->id = p->sliceCount = profile_slices[profile], p->instanceCount = 1;
	OK;
}
nvmlReturn_t nvmlGpuInstanceCreateComputeInstance(nvmlGpuInstance_t gi, unsigned id, nvmlComputeInstance_t *ci) { U(gi)->compute = id; OK; }
nvmlReturn_t nvmlGpuInstanceGetComputeInstances(nvmlGpuInstance_t gi, unsigned id, nvmlComputeInstance_t *ci, unsigned *n) {
	ci->handle = (void *)U(gi), *n = U(gi)->compute == id;
	OK;
}
nvmlReturn_t nvmlComputeInstanceDestroy(nvmlComputeInstance_t ci) { U(ci)->compute = 0; OK; }
