# PCI accelerators by vendor:device, from the PCI ID database and the makers' drivers. Another file: --accelerators.
# A row names the function that programs use. An Alveo card has a second one, for management, with the ID before it.
"10ee:5001": {kind: fpga, model: Alveo-U200}
"10ee:5005": {kind: fpga, model: Alveo-U250}
"10ee:500d": {kind: fpga, model: Alveo-U280}
"10ee:5021": {kind: fpga, model: Alveo-U50}
"10ee:505d": {kind: fpga, model: Alveo-U55C}
"1da3:0001": {kind: npu, model: Goya}
"1da3:0030": {kind: npu, model: Greco}
"1da3:1000": {kind: npu, model: Gaudi}
"1da3:1010": {kind: npu, model: Gaudi}
"1da3:1020": {kind: npu, model: Gaudi2}
"1da3:1060": {kind: npu, model: Gaudi3}
"1da3:1063": {kind: npu, model: Gaudi3}
"1d0f:7064": {kind: npu, model: Inferentia}
"1d0f:7065": {kind: npu, model: Inferentia}
"1d0f:7066": {kind: npu, model: Inferentia}
"1d0f:7067": {kind: npu, model: Inferentia}
"1d0f:7264": {kind: npu, model: Inferentia2}
"1d0f:7164": {kind: npu, model: Trainium}
"1d0f:7364": {kind: npu, model: Trainium2}
"1d0f:7564": {kind: npu, model: Trainium3}
"1d0f:7565": {kind: npu, model: Trainium3}
"1e52:401e": {kind: npu, model: Wormhole}
"1e52:b140": {kind: npu, model: Blackhole}
"1e52:faca": {kind: npu, model: Grayskull}
"1002:740c": {kind: gpu-amd, model: MI250X}
"1002:7408": {kind: gpu-amd, model: MI250X}
"1002:740f": {kind: gpu-amd, model: MI210}
"1002:74a0": {kind: gpu-amd, model: MI300A}
"1002:74a1": {kind: gpu-amd, model: MI300X}
"1002:74a5": {kind: gpu-amd, model: MI325X}
"1002:75a0": {kind: gpu-amd, model: MI350X}
"1002:75a3": {kind: gpu-amd, model: MI355X}
# Virtual functions, as clouds pass them to a virtual machine.
"1002:7410": {kind: gpu-amd, model: MI210}
"1002:74b5": {kind: gpu-amd, model: MI300X}
"1002:74b9": {kind: gpu-amd, model: MI325X}
"1002:75b0": {kind: gpu-amd, model: MI350X}
"1002:75b3": {kind: gpu-amd, model: MI355X}
# TPU v2 and v3 have one ID.
"1ae0:0027": {kind: tpu, model: TPU-v2-v3}
"1ae0:005e": {kind: tpu, model: TPU-v4}
"1ae0:0062": {kind: tpu, model: TPU-v5p}
"1ae0:0063": {kind: tpu, model: TPU-v5e}
"1ae0:006f": {kind: tpu, model: TPU-v6e}
"1ae0:0076": {kind: tpu, model: TPU7x}
