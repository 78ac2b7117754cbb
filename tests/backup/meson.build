# Tests of src/backup.
