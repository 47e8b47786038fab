#!/bin/bash
#SBATCH --job-name=apptainer
#SBATCH --time=10:00

# The project's limits must set nested_containers = true. Usage: sbatch apptainer.sbatch IMAGE.sif COMMAND...
srun apptainer exec "$@"
