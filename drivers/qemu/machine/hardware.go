package machine

// Hardware is what a VM keeps of its virtual hardware from one boot to the next. Its fields are those of
// berthv1.VMHardware.
type Hardware struct {
	Accel string `json:"accel,omitempty"`
}
