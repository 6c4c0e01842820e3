package timeseries

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

const (
	fileMagic = "KEELSER1"
	// maxFileBytes allows for the additional series of later versions. A longer file is ignored.
	maxFileBytes = 1 << 20
	// minFreeBytes is the free space below which nothing is saved, because the member's data needs it more.
	minFreeBytes = 64 << 20
	// maxAlarmBytes limits the name of an alarm in a loaded event.
	maxAlarmBytes = 32
)

var (
	errDamaged     = errors.New("the file is damaged, or has an unknown format")
	errOtherMember = errors.New("the file belongs to another member")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// File is where a member saves its Recorder. The file is never synced, because losing it only empties the plots.
//
// It consists of fileMagic, a SeriesResponse for each window, and the CRC-32C of everything before it. Each response is
// preceded by its length, and only the first has the events. The integers have four bytes and are little-endian.
// Series are identified by name, so versions with different series can read each other's files.
type File struct {
	FS     vfs.FS
	Name   string
	Member base.MemberID
}

// Save replaces the file. It does nothing if the Recorder has no sample yet, and returns vfs.ErrNoSpace without
// writing if the disk is nearly full.
func (f File) Save(r *Recorder) error {
	r.mu.Lock()
	samples := r.samples
	r.mu.Unlock()
	if samples == 0 {
		return nil
	}
	free, err := f.FS.FreeBytes(path.Dir(f.Name))
	if err == nil && free < minFreeBytes {
		return vfs.ErrNoSpace
	}
	data, err := f.encode(r)
	if err != nil {
		return err
	}
	tmp, err := f.FS.Create(f.Name + ".tmp")
	if err != nil {
		return err
	}
	_, err = tmp.WriteAt(data, 0)
	err = errors.Join(err, tmp.Close())
	if err == nil {
		err = f.FS.Rename(tmp.Name(), f.Name)
	}
	if err != nil {
		return errors.Join(err, f.FS.Remove(tmp.Name()))
	}
	return nil
}

func (f File) encode(r *Recorder) ([]byte, error) {
	data := []byte(fileMagic)
	for i, res := range resolutions {
		saved := r.Query(&keelsonv1.SeriesRequest{StepMs: res.step.Milliseconds()})
		saved.MemberId = uint64(f.Member)
		if i > 0 {
			saved.Events = nil
		}
		message, err := proto.Marshal(saved)
		if err != nil {
			return nil, err
		}
		data = binary.LittleEndian.AppendUint32(data, uint32(len(message)))
		data = append(data, message...)
	}
	return binary.LittleEndian.AppendUint32(data, crc32.Checksum(data, castagnoli)), nil
}

// Load adds the values and events from before the Recorder was created. After an error the Recorder is unchanged.
func (f File) Load(r *Recorder) error {
	data, err := vfs.ReadFile(f.FS, f.Name, maxFileBytes)
	if err != nil {
		return err
	}
	all, err := f.decode(data)
	if err != nil {
		return err
	}
	r.restore(all)
	return nil
}

func (f File) decode(data []byte) (all [len(resolutions)]*keelsonv1.SeriesResponse, _ error) {
	end := len(data) - crc32.Size
	if end < len(fileMagic) || !bytes.HasPrefix(data, []byte(fileMagic)) ||
		crc32.Checksum(data[:end], castagnoli) != binary.LittleEndian.Uint32(data[end:]) {
		return all, errDamaged
	}
	rest := data[len(fileMagic):end]
	for i := range all {
		if len(rest) < 4 || int64(binary.LittleEndian.Uint32(rest)) > int64(len(rest)-4) {
			return all, errDamaged
		}
		next := 4 + binary.LittleEndian.Uint32(rest)
		all[i] = &keelsonv1.SeriesResponse{}
		err := proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(rest[4:next], all[i])
		if err != nil || all[i].StepMs != resolutions[i].step.Milliseconds() {
			return all, errDamaged
		}
		if base.MemberID(all[i].MemberId) != f.Member {
			return all, errOtherMember
		}
		rest = rest[next:]
	}
	return all, nil
}

func (r *Recorder) restore(all [len(resolutions)]*keelsonv1.SeriesResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, saved := range all {
		r.windows[i].restore(saved)
	}
	events := slices.DeleteFunc(all[0].Events, func(e *keelsonv1.Event) bool {
		return e.UnixMs > r.started.UnixMilli() || len(e.Alarm) > maxAlarmBytes
	})
	events = append(events, r.events...)
	r.events = slices.Clone(events[max(len(events)-maxEvents, 0):])
}

// restore puts the saved values before the window's own rows. It looks only at the steps that the window covers, so
// no content of the file can make the window longer.
func (w *window) restore(saved *keelsonv1.SeriesResponse) {
	var columns [len(names)][]float32
	for _, s := range saved.Series {
		if i := slices.Index(names[:], s.Name); i >= 0 {
			columns[i] = s.Values
		}
	}
	newest := w.numberAt(w.last.Time)
	end := newest + 1
	if len(w.rows) > 0 {
		newest, end = w.rows[len(w.rows)-1].number, w.rows[0].number
	}
	var rows []row
	for number := newest - w.length + 1; number < end; number++ {
		at, found := number-saved.FromUnixMs/saved.StepMs, false
		restored := row{number: number}
		for i, column := range columns {
			restored.values[i] = float32(math.NaN())
			if at >= 0 && at < int64(len(column)) && column[at] >= 0 && column[at] <= math.MaxFloat32 {
				restored.values[i], found = column[at], true
			}
		}
		if found {
			rows = append(rows, restored)
		}
	}
	w.rows = append(rows, w.rows...)
}
