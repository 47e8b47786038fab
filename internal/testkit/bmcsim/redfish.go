package bmcsim

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"
)

const (
	rootPath    = "/redfish/v1/"
	systemPath  = rootPath + "Systems/1"
	resetPath   = systemPath + "/Actions/ComputerSystem.Reset"
	logPath     = systemPath + "/LogServices/SEL"
	chassisPath = rootPath + "Chassis/1"
)

type object = map[string]any

type event struct {
	time    time.Time
	message string
}

var (
	powerStates = map[bool]string{true: "On", false: "Off"}
	targets     = map[string]string{"": "None", "pxe": "Pxe", "disk": "Hdd", "cd": "Cd"}
	resetTypes  = []string{"On", "ForceOff", "GracefulShutdown"}
)

func link(path string) object { return object{"@odata.id": path} }

func collection(paths ...string) object {
	members := []object{}
	for _, path := range paths {
		members = append(members, link(path))
	}
	return object{"Members": members, "Members@odata.count": len(members)}
}

// resources returns the Redfish tree by path.
func (b *BMC) resources() map[string]object {
	device, persistent := b.boot()
	enabled := map[bool]string{true: "Continuous", false: "Once"}[persistent]
	if device == "" {
		enabled = "Disabled"
	}
	healthy := object{"State": "Enabled", "Health": "OK"}
	inlet := object{"Name": "Inlet Temp", "ReadingCelsius": 24, "Status": healthy}
	if b.cfg.Overheated != nil && b.cfg.Overheated() {
		inlet["ReadingCelsius"], inlet["Status"] = 60, object{"State": "Enabled", "Health": "Critical"}
	}
	tree := map[string]object{
		rootPath:             {"RedfishVersion": "1.11.0", "Systems": link(rootPath + "Systems"), "Chassis": link(rootPath + "Chassis")},
		rootPath + "Systems": collection(systemPath),
		systemPath: {
			"Id": "1", "Manufacturer": "Berth", "Model": "simulator",
			"PowerState": powerStates[b.powered()], "LogServices": link(systemPath + "/LogServices"),
			"Boot":          object{"BootSourceOverrideTarget": targets[device], "BootSourceOverrideEnabled": enabled},
			"SerialConsole": object{"IPMI": object{"ServiceEnabled": true, "Port": b.ipmiAddr.Port}},
			"Actions":       object{"#ComputerSystem.Reset": object{"target": resetPath, "ResetType@Redfish.AllowableValues": resetTypes}},
		},
		systemPath + "/LogServices": collection(logPath),
		logPath:                     {"Id": "SEL", "LogEntryType": "SEL", "Entries": link(logPath + "/Entries")},
		rootPath + "Chassis":        collection(chassisPath),
		chassisPath:                 {"Id": "1", "Thermal": link(chassisPath + "/Thermal")},
		chassisPath + "/Thermal": {
			"Temperatures": []object{inlet},
			"Fans":         []object{{"Name": "Fan 1", "Reading": 4200, "ReadingUnits": "RPM", "Status": healthy}},
		},
	}
	if b.cfg.OnWatts > 0 {
		tree[chassisPath]["Power"] = link(chassisPath + "/Power")
		tree[chassisPath+"/Power"] = object{"PowerControl": []object{{"Name": "System Power", "PowerConsumedWatts": b.watts(), "Status": healthy}}}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addDrive(tree)
	var entries []string
	for i, e := range b.events {
		id := strconv.Itoa(i + 1)
		entries = append(entries, logPath+"/Entries/"+id)
		tree[entries[i]] = object{"Id": id, "Created": e.time.UTC().Format(time.RFC3339), "Severity": "OK", "Message": e.message}
	}
	tree[logPath+"/Entries"] = collection(entries...)
	return tree
}

func (b *BMC) redfish() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		resource, ok := b.resources()[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		resource["@odata.id"] = r.URL.Path
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(resource)
	})
	mux.HandleFunc("PATCH "+systemPath, b.patchSystem)
	mux.HandleFunc("POST "+resetPath, b.reset)
	mux.HandleFunc("POST "+insertPath, b.changeMedia)
	mux.HandleFunc("POST "+ejectPath, b.changeMedia)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); r.URL.Path != rootPath && (user != b.cfg.Username || password != b.cfg.Password) {
			http.Error(w, "invalid credentials", http.StatusUnauthorized)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (b *BMC) patchSystem(w http.ResponseWriter, r *http.Request) {
	var patch struct {
		Boot struct{ BootSourceOverrideTarget, BootSourceOverrideEnabled string }
	}
	err := json.NewDecoder(r.Body).Decode(&patch)
	for device, target := range targets {
		if err == nil && target == patch.Boot.BootSourceOverrideTarget {
			b.setBoot(device, patch.Boot.BootSourceOverrideEnabled == "Continuous")
			w.WriteHeader(http.StatusNoContent)
			return
		}
	}
	http.Error(w, "invalid boot override", http.StatusBadRequest)
}

func (b *BMC) reset(w http.ResponseWriter, r *http.Request) {
	var action struct{ ResetType string }
	if err := json.NewDecoder(r.Body).Decode(&action); err != nil || !slices.Contains(resetTypes, action.ResetType) {
		http.Error(w, "invalid reset type", http.StatusBadRequest)
	} else if err := b.setPower(action.ResetType == "On", action.ResetType == "GracefulShutdown"); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	} else {
		w.WriteHeader(http.StatusNoContent)
	}
}
