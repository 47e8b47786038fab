// Package backup implements `berth backup`, which joins the backup commands of volumes and of VMs.
package backup
