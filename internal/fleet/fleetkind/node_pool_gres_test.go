package fleetkind

import "testing"

func TestValidateGRES(t *testing.T) {
	for entry, valid := range map[[2]string]bool{
		{"gpu:fast", "gpu:H100"}: true, {"volta", "gpu:Tesla V100"}: true, {"fpga:u250", "xilinx"}: true, {"gpu:any", "gpu"}: true,
		{"gpu", "gpu:H100"}: false, {"a,b", "fpga"}: false, {"fpga", ""}: false, {"fpga", "fpga:u250"}: false, {"gpu:fast", "fpga"}: false, {"big", "gpu:"}: false,
	} {
		if err := validateGRES(map[string]string{entry[0]: entry[1]}); (err == nil) != valid {
			t.Errorf("%q: got %v", entry, err)
		}
	}
}
